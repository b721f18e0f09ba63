package ads_test

import (
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// goldenListeners has the digests of the previous release's listeners, by the interval of reports and the proxy's form.
// To replace it, run the test with -record-listeners in a checkout of the release, with and without CHANCERY_FULL.
const goldenListeners = "testdata/listeners-0.8.0.json"

var recordListeners = flag.Bool("record-listeners", false, "write "+goldenListeners)

// listenerDigests describes a listener by the parts that Envoy compares when it is updated.
type listenerDigests struct {
	Version string `json:"version"`
	// Rest covers all but the chains, and so also the matcher that selects among them.
	Rest string `json:"rest"`
	// Chains has NAME=DIGEST for each chain, separated by semicolons.
	Chains string `json:"chains"`
}

func digestsOf(r *discoveryv3.Resource) listenerDigests {
	sum := func(m proto.Message) string {
		return fmt.Sprintf("%.8x", sha256.Sum256(pkitest.Must(proto.MarshalOptions{Deterministic: true}.Marshal(m))))
	}
	l := pkitest.Must(r.Resource.UnmarshalNew()).(*listenerv3.Listener)
	var chains []string
	for _, chain := range l.FilterChains {
		chains = append(chains, chain.Name+"="+sum(chain))
	}
	l.FilterChains = nil
	return listenerDigests{r.Version, sum(l), strings.Join(chains, ";")}
}

// usedChains leaves out each chain in whose place the matcher selects a successor. It has no connection to drain.
func (d listenerDigests) usedChains() []string {
	return slices.DeleteFunc(strings.Split(d.Chains, ";"), func(chain string) bool {
		name, _, _ := strings.Cut(chain, "=")
		return slices.ContainsFunc([]string{"-2=", "|-2=", "-explained="}, func(suffix string) bool {
			return strings.Contains(";"+d.Chains, ";"+name+suffix)
		})
	})
}

// proxyForm is a proxy with the inputs that shape its listeners.
type proxyForm struct {
	proxy        ads.Proxy
	mode         policy.Mode
	labels       map[string]string
	destinations []*mesh.Destination
	passthrough  bool
}

func proxyForms() map[string]proxyForm {
	ips := []netip.Addr{netip.MustParseAddr(webIP), netip.MustParseAddr("fd00::2")}
	ready := netip.MustParseAddrPort("0.0.0.0:15021")
	injected := ads.Proxy{IPs: ips, HasInternalListeners: true, Ready: ready}
	counting := ads.Proxy{IPs: ips[:1], HasInternalListeners: true, Ready: ready, Metrics: true, AccessLog: mesh.LogExceptions}
	explicit := ads.Proxy{IPs: ips, Ready: ready, Inbound: []ads.Inbound{pkitest.Must(ads.ParseInbound("7000=8080"))}}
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
	return map[string]proxyForm{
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
			proxy: ads.Proxy{IPs: ips, Ready: ready, Waypoint: true}, labels: waypoint.Workload.Labels,
			destinations: []*mesh.Destination{behindWaypoint("cart", 2)},
		},
	}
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
	a.enforce(modes, func(s *policy.Set) { s.Workload.Labels = f.labels })
	return a
}

// listenersFor connects as a proxy that has some listeners, given with their versions, and returns those that it is
// sent. A removed one is nil.
func (a *agent) listenersFor(proxy ads.Proxy, has map[string]string) (map[string]*discoveryv3.Resource, error) {
	conn := pkitest.Must(grpc.NewClient("unix://"+a.socket(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	a.t.Cleanup(func() { conn.Close() })
	client := discoveryv3.NewAggregatedDiscoveryServiceClient(conn)
	stream := pkitest.Must(client.DeltaAggregatedResources(a.t.Context()))
	node := pkitest.Must(proxy.Node())
	node.UserAgentVersionType = &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
		Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: 40},
	}}
	must(a.t, stream.Send(&discoveryv3.DeltaDiscoveryRequest{
		Node: node, TypeUrl: ads.ListenerType, InitialResourceVersions: has,
	}))
	sent := map[string]*discoveryv3.Resource{}
	for asked := false; ; asked = true {
		r, err := stream.Recv()
		if err != nil || r.TypeUrl == ads.ClusterType { // it follows all listeners
			return sent, err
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

// Envoy drains the connections of a chain that changes or goes, and all of a listener's if anything changes but its
// chains and their matcher. An upgrade and its rollback change only a sidecar's inbound listeners and the other chains
// for mutual TLS or HTTP, and say so.
func TestListenersDifferFromThePreviousReleaseOnlyAsAnnounced(t *testing.T) {
	golden := map[string]map[string]map[string]listenerDigests{}
	must(t, json.Unmarshal(pkitest.Must(os.ReadFile(goldenListeners)), &golden))
	current := map[string]map[string]listenerDigests{}
	for form, f := range proxyForms() {
		current[form] = map[string]listenerDigests{}
		wasReady := map[string]string{"ready": "2/h/0"} // only then does a proxy get that listener at once
		for name, r := range pkitest.Must(f.start(t).listenersFor(f.proxy, wasReady)) {
			current[form][name] = digestsOf(r)
		}
	}
	if *recordListeners {
		golden[ads.ReportEvery().String()] = current
		must(t, os.WriteFile(goldenListeners, append(pkitest.Must(json.MarshalIndent(golden, "", " ")), '\n'), 0o644))
		return
	}
	for form, f := range proxyForms() {
		released := golden[ads.ReportEvery().String()][form]
		if len(current[form]) != len(released) {
			t.Errorf("%s: the listeners are %q; want %d", form, slices.Sorted(maps.Keys(current[form])), len(released))
		}
		versions := map[string]string{}
		for name, want := range released {
			versions[name] = want.Version
			got := current[form][name]
			if strings.HasPrefix(name, "inbound|") && !f.proxy.Waypoint { // it has a new listener filter
				continue
			}
			chains := strings.Split(got.Chains, ";")
			drained := slices.DeleteFunc(want.usedChains(), func(chain string) bool {
				return slices.Contains(chains, chain) || mayDrain(name, chain)
			})
			if got.Rest != want.Rest || len(drained) > 0 || len(chains) != len(want.usedChains()) {
				t.Errorf("%s: listener %s would drain %q\n got %+v\nwant %+v", form, name, drained, got, want)
			}
			if !strings.HasPrefix(got.Version, "2/h/") {
				t.Errorf("%s: listener %s has the version %s; the release has %s", form, name, got.Version, want.Version)
			}
		}
		a := f.start(t)
		pkitest.Must(a.listenersFor(f.proxy, versions))
		if page := fmt.Sprint(a.Server); !strings.Contains(page, "close at") {
			t.Errorf("%s: %s", form, page)
		}
	}
}

func mayDrain(listener, chain string) bool {
	name, _, _ := strings.Cut(chain, "=")
	if strings.HasPrefix(listener, "inbound|") {
		return strings.Contains(name, "http")
	}
	return listener != "ready" && (listener != "outbound" || name == "ask")
}

func TestChangedListenersAreAnnounced(t *testing.T) {
	f := proxyForms()["sidecar"]
	current := pkitest.Must(f.start(t).listenersFor(f.proxy, nil))["outbound"].Version
	_, digest, _ := strings.CutLast(current, "/")
	for had, want := range map[string]bool{current: false, "2/h/" + digest: false, "2/h/0": true, "0": true} {
		a := f.start(t)
		pkitest.Must(a.listenersFor(f.proxy, map[string]string{"outbound": had}))
		if page := fmt.Sprint(a.Server); strings.Contains(page, "older connections may close at 20") != want {
			t.Errorf("after the version %s: %s", had, page)
		}
	}
}

func TestACapturingBootstrapWithoutOnDemandIsRefused(t *testing.T) {
	f := proxyForms()["sidecar"]
	f.proxy.HasInternalListeners = false
	sent, err := f.start(t).listenersFor(f.proxy, nil)
	if len(sent) > 0 || status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "restart the pod") {
		t.Errorf("the proxy gets %d listeners and %v", len(sent), err)
	}
}
