package ads_test

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// goldenListeners has the previous release's listeners and clusters, by the interval of reports and the proxy's form.
// To replace it, run the test with -record-listeners in a checkout of the release, with and without CHANCERY_FULL.
const goldenListeners = "testdata/listeners-0.9.0.json"

var recordListeners = flag.Bool("record-listeners", false, "write "+goldenListeners)

// digestOf describes a resource by its version and its contents.
func digestOf(r *discoveryv3.Resource) string {
	return fmt.Sprintf("%s %.8x", r.Version, sha256.Sum256(r.Resource.GetValue()))
}

// proxyForm is a proxy with the inputs that shape its listeners.
type proxyForm struct {
	proxy        ads.Proxy
	mode         policy.Mode
	labels       map[string]string
	destinations []*mesh.Destination
	passthrough  bool
	restricted   bool // a policy denies some clients
}

func proxyForms() map[string]proxyForm {
	ips := []netip.Addr{netip.MustParseAddr(webIP), netip.MustParseAddr("fd00::2")}
	ready := netip.MustParseAddrPort("0.0.0.0:15021")
	injected := ads.Proxy{IPs: ips, Ready: ready}
	counting := ads.Proxy{IPs: ips[:1], Ready: ready, Metrics: true, AccessLog: mesh.LogExceptions}
	explicit := injected
	explicit.Inbound = []ads.Inbound{pkitest.Must(ads.ParseInbound("7000=8080"))}
	for _, out := range []string{"7001=shop/web:80", "7002=shop/web:81", "7003=shop/web:3306"} {
		explicit.Outbound = append(explicit.Outbound, pkitest.Must(ads.ParseOutbound(out)))
	}
	terminating := func(p ads.Proxy) ads.Proxy {
		p.Certificates = []string{"/https/0.json"}
		return p
	}
	https := map[string]string{gateway.HTTPSLabel: "8080"}
	hosts := []*mesh.Destination{
		opened("api.test", 80, mesh.HTTP), opened("*.cloud.test", 443, mesh.TCP), opened("db.test", 5432, mesh.Unknown),
		originating(opened("tls.test", 80, mesh.HTTP), mesh.TLS{Mode: mesh.Simple}),
		opened("203.0.113.0/24", 443, mesh.TCP),
	}
	closing := viaEgress(externalService("240.0.0.3", httpPort, mesh.HTTP))
	closing.External.Backends[0].CloseDenied = true
	var waypoint policy.Set
	asWaypoint(&waypoint)
	forms := map[string]proxyForm{
		"sidecar":                  {proxy: injected, destinations: hosts},
		"sidecar with passthrough": {proxy: injected, destinations: hosts, passthrough: true},
		"strict sidecar":           {proxy: counting, mode: policy.Strict},
		"explicit":                 {proxy: explicit},
		"gateway":                  {proxy: terminating(injected), labels: https},
		"explicit gateway":         {proxy: terminating(explicit), labels: https},
		"strict gateway": {proxy: counting, mode: policy.Strict, labels: map[string]string{
			gateway.ProxiesLabel: "1", gateway.DecodePathsLabel: "true",
		}},
		"gateway that keeps paths": {proxy: terminating(explicit), labels: map[string]string{
			gateway.HTTPSLabel: "8080", gateway.ProxyProtocolLabel: "8080", gateway.KeepPathsLabel: "true",
		}},
		"egress": {proxy: counting, destinations: []*mesh.Destination{
			viaEgress(externalService("240.0.0.1", greeterPort, mesh.TCP)),
			viaEgress(externalService("240.0.0.2", httpPort, mesh.HTTP)), closing,
		}},
		"waypoint": {
			proxy:  ads.Proxy{IPs: ips, Ready: ready, Waypoint: true},
			labels: waypoint.Workload.Labels, destinations: []*mesh.Destination{behindWaypoint("cart", 2)},
		},
	}
	for _, name := range []string{"sidecar", "strict sidecar", "explicit", "gateway", "waypoint"} {
		f := forms[name]
		f.restricted = true
		forms[name+" with a policy"] = f
	}
	return forms
}

func (f proxyForm) start(t *testing.T) *agent {
	table := new(mesh.Table)
	put(table, webService(true))
	put(table, f.destinations...)
	setEgress(table, f.passthrough)
	a := newAgent(t, pkitest.New(t, "root", nil), "web", table)
	modes := policy.PeerModes{Mode: policy.Permissive}
	if f.mode == policy.Strict {
		modes.Mode = f.mode
	}
	a.enforce(modes, func(s *policy.Set) {
		s.Workload.Labels = f.labels
		if f.restricted {
			allowOnly("client")(s)
		}
	})
	return a
}

// envoyNode returns the node that a proxy reports if it runs a version of Envoy.
func envoyNode(proxy ads.Proxy, major, minor uint32) *corev3.Node {
	node := pkitest.Must(proxy.Node())
	node.UserAgentVersionType = &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
		Version: &typev3.SemanticVersion{MajorNumber: major, MinorNumber: minor},
	}}
	return node
}

// resourcesFor connects as a proxy that has some listeners, given with their versions. It returns the listeners that it
// is sent, and the clusters as "cluster NAME". A removed listener is nil.
func (a *agent) resourcesFor(node *corev3.Node, has map[string]string) (map[string]*discoveryv3.Resource, error) {
	conn := pkitest.Must(grpc.NewClient("unix://"+a.socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	a.t.Cleanup(func() { conn.Close() })
	client := discoveryv3.NewAggregatedDiscoveryServiceClient(conn)
	stream := pkitest.Must(client.DeltaAggregatedResources(a.t.Context()))
	must(a.t, stream.Send(&discoveryv3.DeltaDiscoveryRequest{
		Node: node, TypeUrl: ads.ListenerType, InitialResourceVersions: has,
	}))
	sent := map[string]*discoveryv3.Resource{}
	for asked := false; ; asked = true {
		r, err := stream.Recv()
		if err != nil {
			return sent, err
		}
		if r.TypeUrl == ads.ClusterType { // it follows all listeners
			for _, c := range r.Resources {
				sent["cluster "+c.Name] = c
			}
			return sent, nil
		}
		for _, l := range r.Resources {
			sent[l.Name] = l
		}
		for _, name := range r.RemovedResources {
			sent[name] = nil
		}
		if !asked {
			must(a.t, stream.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: ads.ClusterType}))
		}
	}
}

// Envoy drains the connections of a listener or a cluster that changes. So a release either keeps those of the previous
// one, or has a new mark in its listeners' versions and announces the drain. It drains only once in either case.
func TestAnUpgradeDrainsOnlyAsAnnounced(t *testing.T) {
	golden := map[string]map[string]map[string]string{}
	must(t, json.Unmarshal(pkitest.Must(os.ReadFile(goldenListeners)), &golden))
	current := map[string]map[string]string{}
	for form, f := range proxyForms() {
		current[form] = map[string]string{}
		wasReady := map[string]string{"ready": "2/h/3/4/0"} // only then does a proxy get that listener at once
		for name, r := range pkitest.Must(f.start(t).resourcesFor(envoyNode(f.proxy, 1, 40), wasReady)) {
			current[form][name] = digestOf(r)
		}
	}
	if *recordListeners {
		golden[ads.ReportEvery().String()] = current
		must(t, os.WriteFile(goldenListeners, append(pkitest.Must(json.MarshalIndent(golden, "", " ")), '\n'), 0o644))
		return
	}
	for form, f := range proxyForms() {
		released := golden[ads.ReportEvery().String()][form]
		has := map[string]string{}
		for name, digest := range released {
			if !strings.HasPrefix(name, "cluster ") {
				has[name], _, _ = strings.Cut(digest, " ")
			}
		}
		drains := path.Dir(has["ready"]) != path.Dir(current[form]["ready"])
		if !drains && !maps.Equal(current[form], released) {
			t.Errorf("%s:\n got %q\nwant %q", form, current[form], released)
		}
		for _, changes := range []bool{drains, false} { // the agent is upgraded, and then restarts
			a := f.start(t)
			sent := pkitest.Must(a.resourcesFor(envoyNode(f.proxy, 1, 40), has))
			maps.DeleteFunc(sent, func(name string, _ *discoveryv3.Resource) bool { return strings.HasPrefix(name, "cluster ") })
			if page := fmt.Sprint(a.Server); (len(sent) > 0) != changes || strings.Contains(page, "close at") != changes {
				t.Errorf("%s: %d listeners are sent; %s", form, len(sent), page)
			}
			for name, r := range sent {
				delete(has, name)
				if r != nil {
					has[name] = r.Version
				}
			}
		}
	}
}

// Envoy replaces the sockets of a listener whose options change, which resets the connections in their queues.
func TestARunningProxyKeepsItsListeningSockets(t *testing.T) {
	f := proxyForms()["sidecar"]
	keepalive := func(has map[string]string, name string) (values []int64) {
		l := new(listenerv3.Listener)
		must(t, pkitest.Must(f.start(t).resourcesFor(envoyNode(f.proxy, 1, 40), has))[name].Resource.UnmarshalTo(l))
		for _, o := range l.SocketOptions[:min(len(l.SocketOptions), 4)] {
			values = append(values, o.GetIntValue())
		}
		return values
	}
	released := map[string]string{"ready": "2/h/3/0"}
	for name, want := range map[string]string{
		"outbound": "[] [1 15 10 15]", "inbound|0.0.0.0:15006": "[1 10 2 10] [1 15 10 15]",
	} {
		if got := fmt.Sprint(keepalive(released, name), keepalive(nil, name)); got != want {
			t.Errorf("%s, in a running and in a new proxy: got %s, want %s", name, got, want)
		}
	}
}

func TestChangedListenersAreAnnounced(t *testing.T) {
	f := proxyForms()["sidecar"]
	node := envoyNode(f.proxy, 1, 40)
	current := pkitest.Must(f.start(t).resourcesFor(node, nil))["outbound"].Version
	_, digest, _ := strings.CutLast(current, "/")
	for had, want := range map[string]bool{current: false, "2/h/3/4/5/" + digest: false, "2/h/3/0": true, "0": true} {
		a := f.start(t)
		pkitest.Must(a.resourcesFor(node, map[string]string{"outbound": had}))
		if page := fmt.Sprint(a.Server); strings.Contains(page, "older connections may close at 20") != want {
			t.Errorf("after the version %s: %s", had, page)
		}
	}
}
