package ads

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAcceptedNames(t *testing.T) {
	trust := Trust{Local: []string{"new", "old"}, Former: []string{"gone"}, Federated: []string{"far"}}
	for names, want := range map[string]string{
		"spiffe://old/a":                 "spiffe://new/a spiffe://old/a ROOTCA",
		"spiffe://gone/a":                "spiffe://new/a spiffe://old/a ROOTCA",
		"spiffe://far/a":                 "spiffe://far/a ALL",
		"spiffe://far/a spiffe://new/b":  "spiffe://new/b spiffe://old/b ROOTCA",
		"spiffe://far/a web.example.com": "spiffe://far/a ALL", // a federated root must not vouch for other names
	} {
		sans, roots := trust.accepted(strings.Fields(names))
		if got := strings.Join(append(sans, roots), " "); got != want {
			t.Errorf("%s: got %s, want %s", names, got, want)
		}
	}
}

func destination(identity string, mtls bool) *mesh.Destination {
	return &mesh.Destination{
		Name: "shop/web", Identities: []string{identity},
		Addresses: map[string][]netip.Addr{"east": {netip.MustParseAddr("10.96.0.1")}},
		Ports:     []mesh.Port{{Number: 80, Endpoints: []mesh.Endpoint{{Address: "10.0.0.1", Port: 80, MTLS: mtls}}}},
	}
}

func TestClientsShareResources(t *testing.T) {
	e := &entry{destination: destination("spiffe://td/a", true)}
	e.destination.Rules = []mesh.Rule{{Labels: map[string]string{"old": ""}, TLS: mesh.TLS{Mode: mesh.Disable}}}
	of := func(namespace string, labels map[string]string) *resources {
		return e.resourcesFor(mesh.Client{Namespace: namespace, Labels: labels}, new(style))
	}
	old := map[string]string{"old": ""}
	if of("a", nil) != of("b", nil) || of("a", old) != of("b", old) || of("a", nil) == of("a", old) {
		t.Error("clients must share resources if and only if the same rule applies to them")
	}
}

func TestEndpointsOfOtherNamesAreNotSent(t *testing.T) {
	before := outbound(destination("spiffe://td/a", true), style{})
	after := outbound(destination("spiffe://td/b", true), style{})
	old := before.endpoints[0]
	next := after.endpoints[0]
	sent := &stream{sent: map[key]*resources{keyOf("shop/web"): after}}
	s := &endpointNames{subscribed: []key{keyOf(old.Name)}}
	s.asked = []edsName{edsNameOf(old.Name)}
	if len(s.wanted([]*resource{next}, sent.resourcesOf)) > 0 {
		t.Error("a proxy with the previous cluster got endpoints")
	}
	s.subscribed = []key{keyOf(next.Name)}
	s.asked = []edsName{edsNameOf(next.Name)}
	if !slices.Equal(s.wanted(nil, sent.resourcesOf), []*resource{next}) {
		t.Error("a proxy with the new cluster did not get its endpoints")
	}
}

func TestCatalogDelaysTransportAndInfersCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := new(mesh.Table)
		c := new(catalog)
		c.cluster.Store("")
		go c.run(t.Context(), table)
		current := func() *entry {
			synctest.Wait()
			e, _ := c.entries.Get("shop/web")
			return e
		}
		for _, mtls := range []bool{false, true} {
			table.Apply(map[string]*mesh.Resource{"shop/web": {Destination: destination("spiffe://td/a", mtls)}}, nil)
			if e := current(); len(e.addresses) != 1 || e.destination.Ports[0].Endpoints[0].MTLS {
				t.Fatalf("addresses %v, ports %v", e.addresses, e.destination.Ports)
			}
		}
		time.Sleep(clientDelay)
		if !current().destination.Ports[0].Endpoints[0].MTLS {
			t.Error("the endpoint is still reached in plaintext")
		}
	})
}

func TestEndpointsOfOtherPodsRebuildNoListener(t *testing.T) {
	self := netip.MustParseAddr("10.0.0.9")
	for name, c := range map[string]struct {
		edit     func(*mesh.Destination)
		rebuilds bool
	}{
		"another pod":  {func(d *mesh.Destination) { d.Ports[0].Endpoints[0].Address = "10.0.0.2" }, false},
		"no endpoints": {func(d *mesh.Destination) { d.Ports[0].Endpoints = nil }, false},
		"this pod":     {func(d *mesh.Destination) { d.Ports[0].Endpoints[0].Address = self.String() }, true},
		"a protocol":   {func(d *mesh.Destination) { d.Ports[0].Protocol = mesh.HTTP }, true},
		"a rule":       {func(d *mesh.Destination) { d.Rules = []mesh.Rule{{TLS: mesh.TLS{Mode: mesh.Disable}}} }, true},
	} {
		s := newStream(t.Context(), New(Config{}), &Workload{})
		s.style = &style{explicit: true}
		s.inputs.client.Namespace = "shop"
		s.inputs.proxy = &Proxy{IPs: []netip.Addr{self}, Outbound: []Outbound{{Destination: "shop/web", Port: 80}}}
		s.inputs.policies = pkitest.Must(policy.NewEffective(&policy.Set{
			Workload: policy.Workload{Namespace: "shop"}, Peer: policy.PeerModes{Mode: policy.Strict},
			Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
		}))
		follow := func(d *mesh.Destination) (rebuilds, differs bool) {
			s.config.stale = false
			s.follow(notify.Update[*entry]{Put: map[string]*entry{d.Name: {destination: d}}},
				func(_, _ *resources) { differs = true })
			return s.config.stale, differs
		}
		if rebuilds, _ := follow(destination("spiffe://td/a", true)); !rebuilds {
			t.Fatal("a new destination rebuilds no listener")
		}
		next := destination("spiffe://td/a", true)
		c.edit(next)
		if rebuilds, differs := follow(next); rebuilds != c.rebuilds || !differs {
			t.Errorf("%s: the listeners are rebuilt: %t; the clusters and endpoints are compared: %t", name, rebuilds, differs)
		}
	}
}
