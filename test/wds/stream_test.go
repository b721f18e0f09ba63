package wds_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/genproto/googleapis/rpc/status"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

func (w *world) withPolicies() *attach.Attacher {
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "test")
	w.config.Subscribe = func(workload policy.Workload) wds.Subscription { return a.Subscribe(workload) }
	return a
}

func (w *world) policy(kind, name, spec string) policy.Object {
	text := fmt.Sprintf(`{"apiVersion": "security.istio.io/v1", "kind": %q, "metadata": {"name": %q}, "spec": %s}`,
		kind, name, spec)
	o := parse.Parser{DefaultNamespace: "ns", RootNamespace: "istio-system"}.ParseJSON([]byte(text), "test")
	if len(o.Errors) > 0 {
		w.Fatal(o.Errors)
	}
	return o
}

// admits reports whether a pod accepts plaintext on a port.
func (c *client) admits(pod string, port uint16) bool {
	w := c.state().Workloads["c1//Pod/ns/"+pod]
	allowed, _ := ztunneltest.Decide(c.policiesOf(w),
		ztunneltest.Connection{Destination: netip.AddrPortFrom(netip.IPv4Unspecified(), port)})
	return allowed && w != nil
}

func TestNothingIsSentBeforeSync(t *testing.T) {
	for _, order := range []string{"registry first", "policies first"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			a := w.withPolicies()
			first := w.sync
			second := func() { a.Ready("test") }
			if order == "policies first" {
				first, second = second, first
			}
			c := w.connect("c2", nil)
			first()
			if synctest.Wait(); len(c.responses) > 0 {
				t.Fatalf("%s: sent %v", order, c.responses)
			}
			second()
			if synctest.Wait(); len(c.responses) < 2 || c.responses[0].TypeUrl != wds.AuthorizationType {
				t.Fatalf("%s: sent %v, want no policies and then the addresses", order, c.responses)
			}
		})
	}
}

func TestStream(t *testing.T) {
	run(t, "a client that reconnects gets the difference", func(w *world) {
		w.standard(nil, "a", "b")
		w.state()
		w.server = nil // another replica
		before := &client{has: map[string]map[string]*wds.Resource{
			wds.AddressType:       maps.Clone(w.client.has[wds.AddressType]),
			wds.AuthorizationType: {"ns/old": {Version: "1"}},
		}}
		w.pod("c1", "a", pod{down: true})
		w.drop("c2", registry.Pods, "b")
		if news := w.connect("c1", before).news(); news != "-c2//Pod/ns/b -ns/old c1//Pod/ns/a" {
			w.Errorf("sent %s", news)
		}
	})
	run(t, "every requested name is answered", func(w *world) {
		c := w.connect("c1", nil)
		c.news()
		c.requests <- &discovery.DeltaDiscoveryRequest{
			TypeUrl: wds.AddressType, ResourceNamesSubscribe: []string{"n1/10.9.9.9", "c1//Pod/ns/client"},
		}
		if news := c.news(); news != "-n1/10.9.9.9 c1//Pod/ns/client" {
			w.Errorf("sent %s", news)
		}
	})
	run(t, "a NACK is logged and counted", func(w *world) {
		var log bytes.Buffer
		metrics := prometheus.NewRegistry()
		w.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		w.config.Metrics = metrics
		c := w.connect("c1", nil)
		c.news()
		c.requests <- &discovery.DeltaDiscoveryRequest{
			TypeUrl: wds.AddressType, ResponseNonce: "2", ErrorDetail: &status.Status{Message: "bad address"},
		}
		news := c.news()
		families, err := metrics.Gather()
		var nacks float64
		for _, f := range families {
			if f.GetName() == "chancery_wds_nacks_total" {
				nacks = f.Metric[0].Counter.GetValue()
			}
		}
		if w.check(err); news != "" || !strings.Contains(log.String(), "bad address") || nacks != 1 {
			w.Errorf("sent %q, logged %q, counted %v", news, &log, families)
		}
	})
}

func TestPolicies(t *testing.T) {
	const selector = `"selector": {"matchLabels": {"app": "x"}}`
	run(t, "no response opens a port that is closed before and after", func(w *world) {
		a := w.withPolicies()
		deny := `"action": "DENY", "rules": [{"to": [{"operation": {"ports": ["80"]}}]}]`
		w.pod("c1", "p", pod{labels: labels{"app": "x"}})
		a.Replace("test", []policy.Object{w.policy("AuthorizationPolicy", "one", "{"+deny+"}")})
		c := w.connect("c1", nil)
		c.observe = func() {
			if c.admits("p", 80) {
				w.Errorf("open after %v", c.responses[len(c.responses)-1])
			}
		}
		for _, step := range []struct {
			policy.Object
			others bool
		}{
			{w.policy("AuthorizationPolicy", "one", "{"+selector+", "+deny+"}"), true},
			{w.policy("AuthorizationPolicy", "two", "{"+selector+", "+deny+"}"), true},
			{w.policy("PeerAuthentication", "m", "{"+selector+`, "portLevelMtls": {"80": {"mode": "STRICT"}}}`), true},
			{w.policy("PeerAuthentication", "m", `{"mtls": {"mode": "STRICT"}}`), false},
		} {
			a.Replace("test", []policy.Object{step.Object})
			if synctest.Wait(); c.admits("client", 80) != step.others || c.admits("p", 81) != step.others {
				w.Errorf("%v: other pods and ports are not open=%v", step.Ref, step.others)
			}
		}
		c.observe = func() {}
		a.Replace("test", nil)
		const stable = 4 // two for each pod
		if synctest.Wait(); !c.admits("p", 80) || len(c.has[wds.AuthorizationType]) != stable {
			w.Errorf("left %v", c.has[wds.AuthorizationType])
		}
	})
	run(t, "derived policies of one name do not replace each other", func(w *world) {
		w.config.Subscribe = func(workload policy.Workload) wds.Subscription {
			port := map[string]uint16{"client": 80, "p": 81}[workload.ServiceAccount]
			return fixed{&policy.Set{
				Workload: workload,
				Mesh:     policy.Mesh{RootNamespace: "root", TrustDomains: []string{"td"}, Paths: policy.PathBase},
				Peer:     policy.PeerModes{Mode: policy.Strict, Ports: map[uint16]policy.Mode{port: policy.Permissive}},
			}}
		}
		w.pod("c1", "p", pod{})
		if c := w.connect("c1", nil); !c.admits("client", 80) || c.admits("client", 81) || c.admits("p", 80) ||
			!c.admits("p", 81) {
			w.Errorf("policies %v", c.has[wds.AuthorizationType])
		}
	})
	run(t, "a gateway's policy does not apply to its namespace", func(w *world) {
		w.withPolicies().Replace("test", []policy.Object{w.policy("AuthorizationPolicy", "closed",
			`{"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "in"}]}`)})
		w.pod("c1", "p", pod{labels: labels{"gateway.networking.k8s.io/gateway-name": "in"}})
		if c := w.connect("c1", nil); !c.admits("client", 80) {
			w.Errorf("policies %v", c.has[wds.AuthorizationType])
		}
	})
}

type fixed struct{ set *policy.Set }

func (f fixed) Set() (*policy.Set, uint64, <-chan struct{}) { return f.set, 1, nil }
func (fixed) Close()                                        {}

func TestIncrementalUpdatesEqualAFreshView(t *testing.T) {
	run(t, "seed 1", func(w *world) {
		r := rand.New(rand.NewPCG(1, 1))
		pick := func(all ...string) string { return all[r.IntN(len(all))] }
		a := w.withPolicies()
		a.Ready("test")
		c := w.connect("c1", nil)
		for step := range 600 {
			cluster := pick("c1", "c1", "c2", "c3")
			name := pick("svc", "wp", "next")
			p := pick("p1", "p2", "p3")
			l := labels{
				"istio.io/global": pick("true", "true", ""), "istio.io/use-waypoint": pick("wp", "none", ""),
				"istio.io/use-waypoint-canary": pick("next", ""), "app": pick("x", "y"),
			}
			switch r.IntN(10) {
			case 0, 1:
				w.pod(cluster, p, pod{node: pick("near", "far"), down: r.IntN(3) == 0, labels: l})
			case 2, 3:
				w.service(cluster, name, service{
					labels: l, annotations: labels{"istio.io/use-waypoint-canary-weight": "30"}, pods: []string{p},
					spec: object{"clusterIP": w.ip(pick("v1", "v2", "v3")), "publishNotReadyAddresses": r.IntN(4) == 0},
				})
			case 4:
				address := [][2]string{
					{"Hostname", name + ".ns.svc.cluster.local"}, {"IPAddress", w.ip(pick("v1", p))},
				}[r.IntN(2)]
				w.gateway(cluster, name, pick("istio-waypoint", "istio-waypoint", "istio-east-west"),
					address[0], address[1])
			case 5:
				w.put(cluster, registry.Namespaces, "ns", l, nil, nil)
			case 6:
				w.put(cluster, registry.Nodes, "far", labels{"topology.kubernetes.io/zone": p}, nil, nil)
			case 7:
				kinds := w.config.Registry.Kinds()
				w.drop(cluster, kinds[r.IntN(len(kinds))], pick(name, p, "ns"))
			case 9:
				w.put(cluster, registry.ServiceEntries, name, l, labels{"istio.io/use-waypoint-canary-weight": "30"},
					object{"spec": object{
						"hosts": []string{p + ".example"}, "addresses": []string{w.ip(pick("v1", p))},
					}})
			case 8:
				spec := pick("{}", `{"selector": {"matchLabels": {"app": "x"}}}`)
				a.Put("test", w.policy("AuthorizationPolicy", p, spec))
			}
			server := w.server
			w.server = nil
			synctest.Wait()
			if news := w.connect("c1", c).news(); news != "" {
				w.Fatalf("step %d: a fresh view differs in %s", step, news)
			}
			w.server.Close()
			w.server = server
		}
	})
}
