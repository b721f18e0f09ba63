package ads_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/internal/lib/pki/pkitest"
	"github.com/chancery-project/chancery/internal/mesh"
	"github.com/chancery-project/chancery/internal/mesh/ads"
)

// releasedListeners names the file with the versions of the listeners that the agent of 0.4.0 gives each of
// releasedProxies. They depend on the interval of reports, which only the full run leaves at its real value.
func releasedListeners() string {
	return fmt.Sprintf("testdata/released-listeners-%s.json", ads.ReportEvery())
}

func releasedProxies() map[string]ads.Proxy {
	ips := []netip.Addr{netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("fd00::2")}
	return map[string]ads.Proxy{
		"injected":     {IPs: ips, OnDemand: true},
		"with metrics": {IPs: ips, OnDemand: true, Metrics: true, Ready: netip.MustParseAddrPort("0.0.0.0:15021")},
		"whole mesh":   {IPs: ips},
		"explicit": {
			Inbound:  []ads.Inbound{pkitest.Must(ads.ParseInbound("7000=8080"))},
			Outbound: []ads.Outbound{pkitest.Must(ads.ParseOutbound("7001=shop/web:80"))},
		},
	}
}

// releasedAgent returns an agent with a port of each protocol in its mesh.
func releasedAgent(t *testing.T) *agent {
	table := new(mesh.Table)
	e := mesh.Endpoint{Address: "192.0.2.2", Port: 8080, MTLS: true}
	put(table, service("web", 1, port(80, mesh.HTTP, e), port(81, mesh.Unknown, e), port(82, mesh.TCP, e)))
	setPassthrough(table, true)
	return newAgent(t, pkitest.New(t, "root", nil), "web", table)
}

// listenersFor connects as a proxy that has some listeners, and returns the versions of those that it is sent. A
// removed one has none.
func (a *agent) listenersFor(proxy ads.Proxy, has map[string]string) map[string]string {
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
	sent := map[string]string{}
	for asked := false; ; asked = true {
		r := pkitest.Must(stream.Recv())
		if r.TypeUrl == ads.ClusterType { // it follows all listeners
			return sent
		}
		for _, l := range r.Resources {
			sent[l.Name] = l.Version
		}
		for _, name := range r.RemovedResources {
			sent[name] = ""
		}
		if !asked {
			must(a.t, stream.Send(&discoveryv3.DeltaDiscoveryRequest{TypeUrl: ads.ClusterType}))
		}
	}
}

// Envoy closes the connections of a listener that changes. If this fails, undo the change in finishListeners.
func TestAnUpgradeChangesNoListener(t *testing.T) {
	var released map[string]map[string]string
	must(t, json.Unmarshal(pkitest.Must(os.ReadFile(releasedListeners())), &released))
	for name, proxy := range releasedProxies() {
		a := releasedAgent(t)
		if sent := a.listenersFor(proxy, released[name]); len(sent) > 0 {
			t.Errorf("%s: a proxy from 0.4.0 is sent %v", name, sent)
		}
		if page := fmt.Sprint(a.Server); strings.Contains(page, "close") {
			t.Errorf("%s: %s", name, page)
		}
		if fresh := a.listenersFor(proxy, nil); maps.Equal(fresh, released[name]) {
			t.Errorf("%s: a new proxy gets the listeners of 0.4.0", name)
		}
	}
}

// A proxy from 0.5.0 keeps its listeners too. New proxies get the same ones, so a rollback also closes no connection.
func TestListenersAreThoseOfTheNewestRelease(t *testing.T) {
	var released map[string]map[string]string
	file := fmt.Sprintf("testdata/released-listeners-0.5.0-%s.json", ads.ReportEvery())
	must(t, json.Unmarshal(pkitest.Must(os.ReadFile(file)), &released))
	for name, proxy := range releasedProxies() {
		a := releasedAgent(t)
		if sent := a.listenersFor(proxy, released[name]); len(sent) > 0 {
			t.Errorf("%s: a proxy from 0.5.0 is sent %v", name, sent)
		}
		if fresh := a.listenersFor(proxy, nil); !maps.Equal(fresh, released[name]) {
			t.Errorf("%s: a new proxy gets %v, so a rollback closes its connections; see docs/reference/upgrades.md",
				name, fresh)
		}
	}
}

func TestChangedListenersAreAnnounced(t *testing.T) {
	a := releasedAgent(t)
	a.listenersFor(releasedProxies()["injected"], map[string]string{"outbound": "of another release"})
	if page := fmt.Sprint(a.Server); !strings.Contains(page, "older connections may close at 20") {
		t.Error(page)
	}
}
