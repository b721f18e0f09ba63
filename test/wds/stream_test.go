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

func (m *multicluster) withPolicies() *attach.Attacher {
	a := attach.New(policy.Mesh{TrustDomains: []string{"td"}}, "test")
	m.config.Subscribe = func(workload policy.Workload) wds.Subscription { return a.Subscribe(workload) }
	return a
}

func (m *multicluster) policy(kind, name, spec string) policy.Object {
	text := fmt.Sprintf(`{"apiVersion": "security.istio.io/v1", "kind": %q, "metadata": {"name": %q}, "spec": %s}`,
		kind, name, spec)
	o := parse.Parser{DefaultNamespace: "ns", RootNamespace: "istio-system"}.ParseJSON([]byte(text), "test")
	if len(o.Errors) > 0 {
		m.Fatal(o.Errors)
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
			m := newMulticluster(t)
			a := m.withPolicies()
			first := m.sync
			second := func() { a.Ready("test") }
			if order == "policies first" {
				first, second = second, first
			}
			c := m.connect("c2", nil)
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
	run(t, "a client that reconnects gets the difference", func(m *multicluster) {
		m.standard(nil, "a", "b")
		m.state()
		m.server = nil // another replica
		before := &client{has: map[string]map[string]*wds.Resource{
			wds.AddressType:       maps.Clone(m.client.has[wds.AddressType]),
			wds.AuthorizationType: {"ns/old": {Version: "1"}},
		}}
		m.pod("c1", "a", pod{down: true})
		m.drop("c2", registry.Pods, "b")
		if news := m.connect("c1", before).news(); news != "-c2//Pod/ns/b -ns/old c1//Pod/ns/a" {
			m.Errorf("sent %s", news)
		}
	})
	run(t, "every requested name is answered", func(m *multicluster) {
		c := m.connect("c1", nil)
		c.news()
		c.requests <- &discovery.DeltaDiscoveryRequest{
			TypeUrl: wds.AddressType, ResourceNamesSubscribe: []string{"n1/10.9.9.9", "c1//Pod/ns/client"},
		}
		if news := c.news(); news != "-n1/10.9.9.9 c1//Pod/ns/client" {
			m.Errorf("sent %s", news)
		}
	})
	run(t, "a NACK is logged and counted", func(m *multicluster) {
		var log bytes.Buffer
		metrics := prometheus.NewRegistry()
		m.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		m.config.Metrics = metrics
		c := m.connect("c1", nil)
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
		if m.check(err); news != "" || !strings.Contains(log.String(), "bad address") || nacks != 1 {
			m.Errorf("sent %q, logged %q, counted %v", news, &log, families)
		}
	})
}

func TestPolicies(t *testing.T) {
	const selector = `"selector": {"matchLabels": {"app": "x"}}`
	run(t, "no response opens a port that is closed before and after", func(m *multicluster) {
		a := m.withPolicies()
		deny := `"action": "DENY", "rules": [{"to": [{"operation": {"ports": ["80"]}}]}]`
		m.pod("c1", "p", pod{labels: labels{"app": "x"}})
		a.Replace("test", []policy.Object{m.policy("AuthorizationPolicy", "one", "{"+deny+"}")})
		c := m.connect("c1", nil)
		c.observe = func() {
			if c.admits("p", 80) {
				m.Errorf("open after %v", c.responses[len(c.responses)-1])
			}
		}
		for _, step := range []struct {
			policy.Object
			others bool
		}{
			{m.policy("AuthorizationPolicy", "one", "{"+selector+", "+deny+"}"), true},
			{m.policy("AuthorizationPolicy", "two", "{"+selector+", "+deny+"}"), true},
			{m.policy("PeerAuthentication", "m", "{"+selector+`, "portLevelMtls": {"80": {"mode": "STRICT"}}}`), true},
			{m.policy("PeerAuthentication", "m", `{"mtls": {"mode": "STRICT"}}`), false},
		} {
			a.Replace("test", []policy.Object{step.Object})
			if synctest.Wait(); c.admits("client", 80) != step.others || c.admits("p", 81) != step.others {
				m.Errorf("%v: other pods and ports are not open=%v", step.Ref, step.others)
			}
		}
		c.observe = func() {}
		a.Replace("test", nil)
		const stable = 4 // two for each pod
		if synctest.Wait(); !c.admits("p", 80) || len(c.has[wds.AuthorizationType]) != stable {
			m.Errorf("left %v", c.has[wds.AuthorizationType])
		}
	})
	run(t, "derived policies of one name do not replace each other", func(m *multicluster) {
		m.config.Subscribe = func(workload policy.Workload) wds.Subscription {
			port := map[string]uint16{"client": 80, "p": 81}[workload.ServiceAccount]
			return fixed{&policy.Set{
				Workload: workload,
				Mesh:     policy.Mesh{RootNamespace: "root", TrustDomains: []string{"td"}, Paths: policy.PathBase},
				Peer:     policy.PeerModes{Mode: policy.Strict, Ports: map[uint16]policy.Mode{port: policy.Permissive}},
			}}
		}
		m.pod("c1", "p", pod{})
		if c := m.connect("c1", nil); !c.admits("client", 80) || c.admits("client", 81) || c.admits("p", 80) ||
			!c.admits("p", 81) {
			m.Errorf("policies %v", c.has[wds.AuthorizationType])
		}
	})
	run(t, "a gateway's policy does not apply to its namespace", func(m *multicluster) {
		m.withPolicies().Replace("test", []policy.Object{m.policy("AuthorizationPolicy", "closed",
			`{"targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "in"}]}`)})
		m.pod("c1", "p", pod{labels: labels{"gateway.networking.k8s.io/gateway-name": "in"}})
		if c := m.connect("c1", nil); !c.admits("client", 80) {
			m.Errorf("policies %v", c.has[wds.AuthorizationType])
		}
	})
}

type fixed struct{ set *policy.Set }

func (f fixed) Set() (*policy.Set, uint64, <-chan struct{}) { return f.set, 1, nil }
func (fixed) Close()                                        {}

func TestIncrementalUpdatesEqualAFreshView(t *testing.T) {
	run(t, "seed 1", func(m *multicluster) {
		r := rand.New(rand.NewPCG(1, 1))
		pick := func(all ...string) string { return all[r.IntN(len(all))] }
		a := m.withPolicies()
		a.Ready("test")
		c := m.connect("c1", nil)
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
				m.pod(cluster, p, pod{node: pick("near", "far"), down: r.IntN(3) == 0, labels: l})
			case 2, 3:
				m.service(cluster, name, service{
					labels: l, annotations: labels{"istio.io/use-waypoint-canary-weight": "30"}, pods: []string{p},
					spec: object{"clusterIP": m.ip(pick("v1", "v2", "v3")), "publishNotReadyAddresses": r.IntN(4) == 0},
				})
			case 4:
				address := [][2]string{
					{"Hostname", name + ".ns.svc.cluster.local"}, {"IPAddress", m.ip(pick("v1", p))},
				}[r.IntN(2)]
				m.gateway(cluster, name, pick("istio-waypoint", "istio-waypoint", "istio-east-west"),
					address[0], address[1])
			case 5:
				m.put(cluster, registry.Namespaces, "ns", l, nil, nil)
			case 6:
				m.put(cluster, registry.Nodes, "far", labels{"topology.kubernetes.io/zone": p}, nil, nil)
			case 7:
				kinds := m.config.Registry.Kinds()
				m.drop(cluster, kinds[r.IntN(len(kinds))], pick(name, p, "ns"))
			case 9:
				m.put(cluster, registry.ServiceEntries, name, l, labels{"istio.io/use-waypoint-canary-weight": "30"},
					object{"spec": object{
						"hosts": []string{p + ".example"}, "addresses": []string{m.ip(pick("v1", p))},
					}})
			case 8:
				spec := pick("{}", `{"selector": {"matchLabels": {"app": "x"}}}`)
				a.Put("test", m.policy("AuthorizationPolicy", p, spec))
			}
			server := m.server
			m.server = nil
			synctest.Wait()
			if news := m.connect("c1", c).news(); news != "" {
				m.Fatalf("step %d: a fresh view differs in %s", step, news)
			}
			m.server.Close()
			m.server = server
		}
	})
}
