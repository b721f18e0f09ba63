package control

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

func repeated(n int, format func(i int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(format(i) + ",")
	}
	return b.String()
}

// tenantService returns a Service of the namespace acme, with ports from 1 up.
func tenantService(name, clusterIP string, ports int, endpoints string) string {
	list := repeated(ports, func(i int) string { return fmt.Sprintf("{name: p%d, port: %[1]d}", i+1) })
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: acme},
 spec: {clusterIP: %s, ports: [%s]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: p1, port: 80}],
 metadata: {name: %[1]s, namespace: acme, labels: {kubernetes.io/service-name: %[1]s}}, endpoints: [%[4]s]}
---
`, name, clusterIP, list, endpoints)
}

func (m *fileMesh) published(name string) *mesh.Destination {
	m.Helper()
	r, ok := m.table().Get(name)
	if !ok {
		m.Fatalf("%s is not published", name)
	}
	return r.Destination
}

// expectFaulty checks the objects that make `mesh status` fail, each as "NAMESPACE/NAME CLOSED".
func (m *fileMesh) expectFaulty(want ...string) {
	m.Helper()
	s, err := m.Status.GetMeshStatus(m.Context(), nil)
	var got []string
	for _, o := range s.GetInvalid() {
		got = append(got, fmt.Sprintf("%s/%s %v", o.GetNamespace(), o.GetName(), o.GetClosed()))
	}
	if err != nil || !slices.Equal(got, want) || (new(health.State).Add(m.Status.Problems()...).Kubernetes.Mesh == "") != (len(want) == 0) {
		m.Errorf("status lists %v, %v; want %q; trouble %q", s.GetInvalid(), err, want, new(health.State).Add(m.Status.Problems()...).Kubernetes.Mesh)
	}
}

func TestInvalidRuleClosesAndIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		m.write(cartService + cartPod +
			destinationRuleYAML("acme", `host: "*", trafficPolicy: {tls: {mode: SIMPLE, caCrl: a}}`) +
			destinationRuleYAML("web", `host: example.com, trafficPolicy: {tls: {mode: SIMPLE}, retryBudget: {}}`))
		if got := describe(m.table(), mesh.Client{Namespace: "acme"}); got != "80/httpCLOSED" {
			t.Errorf("the author's clients see %q", got)
		}
		m.expect("web", "80/http 10.1.0.1:8080")
		m.expectFaulty("acme/r true", "web/r true")
		got := m.reports()
		if !strings.Contains(got, "retryBudget") || !strings.Contains(got, "example.com") {
			t.Errorf("warnings: %s", got)
		}
		m.write(cartService + cartPod)
		m.expect("acme", "80/http 10.1.0.1:8080")
		m.expectFaulty()
	})
}

func TestServicesOverTheBudgetStayClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		before, _ := m.table().encoded.Get("shop/cart")
		many := repeated(300, func(i int) string { return fmt.Sprintf("{addresses: [10.2.%d.%d]}", i/250, i%250) })
		rest := cartService + cartPod + tenantService("large", "10.96.1.3", 100, many) +
			tenantService("wide", "10.96.1.4", maxClosedClaims+1, many)
		m.write(rest + tenantService("b", "10.96.1.2", 90, many))
		m.expectFaulty("acme/b true", "acme/large true", "acme/wide true")
		for name, ports := range map[string]int{"acme/b": 90, "acme/large": 100, "acme/wide": maxClosedClaims - 190} {
			d := m.sent(name).Destination
			open := func(p mesh.Port) bool { return p.TLS.Mode != mesh.Closed || len(p.Endpoints) > 0 }
			if len(d.Ports) != ports || slices.ContainsFunc(d.Ports, open) || len(d.Addresses[""]) != 1 ||
				reflect.DeepEqual(d.Blocked, d.Addresses) != (name == "acme/wide") {
				t.Errorf("%s has %d ports, addresses %v, blocked %v", name, len(d.Ports), d.Addresses, d.Blocked)
			}
		}
		if after, _ := m.table().encoded.Get("shop/cart"); &after[0] != &before[0] {
			t.Error("another namespace's service has changed")
		}
		m.write(rest + tenantService("b", "10.96.1.2", 2, "{addresses: [10.2.0.1]}"))
		m.expectFaulty("acme/large true", "acme/wide true")
		if p := m.sent("acme/b").Destination.Ports[0]; p.TLS.Mode != mesh.Auto || len(p.Endpoints) != 1 {
			t.Errorf("once it fits: %+v", p)
		}
	})
}

func TestDestinationThatNoUpdateHoldsIsClosed(t *testing.T) {
	published := new(table)
	d := &mesh.Destination{
		Name: "kuma.service/db", Ports: []mesh.Port{{Number: 80}},
		External: &mesh.External{Backends: []mesh.Backend{{CA: strings.Repeat("a", maxEncodedBytes)}}},
	}
	if err := published.apply(update{d.Name: {Destination: d}}); err != nil {
		t.Fatal(err)
	}
	data, _ := published.encoded.Get(d.Name)
	_, reported := published.unsent.Load(d.Name)
	if len(data) > 1000 || !strings.Contains(string(data), "CLOSED") || !reported {
		t.Errorf("sent %.1000s; reported: %v", data, reported)
	}
}

func TestAddressesOfOtherNamespacesAreNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		pod := func(namespace, year, ip, ready string) string {
			return fmt.Sprintf(`{apiVersion: v1, kind: Pod,
 status: {podIP: %s, conditions: [{type: Ready, status: "%s"}]},
 metadata: {name: p%s, namespace: %s, creationTimestamp: "%[3]s-01-01T00:00:00Z"}}`+"\n---\n",
				ip, ready, year, namespace)
		}
		tenant := cartService + cartPod +
			pod("acme", "2020", "10.1.0.8", "False") + pod("acme", "2021", "10.1.0.9", "True") +
			tenantService("x", "None", 1, "{addresses: [10.96.0.7]}, {addresses: [10.1.0.8]}, {addresses: [10.1.0.9]}")
		expect := func(want string) {
			t.Helper()
			var got []string
			for _, e := range m.published("acme/x").Ports[0].Endpoints {
				got = append(got, e.Address)
			}
			if strings.Join(got, " ") != want {
				t.Errorf("endpoints are %q; want %s", got, want)
			}
		}
		m.write(tenant)
		expect("10.1.0.8 10.1.0.9")
		m.expectFaulty("acme/x false")
		m.write(tenant + pod("shop", "2022", "10.1.0.8", "False")) // it got the address of a terminated pod
		expect("10.1.0.9")

		older := strings.Replace(cartService, "shop}", `shop, creationTimestamp: "2020-01-01T00:00:00Z"}`, 1)
		m.write(older + tenantService("x", "10.96.0.7", 80, ""))
		got := fmt.Sprint(m.published("acme/x").Yields, m.published("shop/cart").Yields)
		if got != "[10.96.0.7:80] []" {
			t.Errorf("yielded addresses are %s", got)
		}
		m.expectFaulty("acme/x false")
	})
}

func TestUnprovenAddressesCountOnlyInTheirNamespace(t *testing.T) {
	r := registry.New([]string{"east"})
	pod := registry.Decode("east", registry.Pods,
		[]byte(`{"metadata": {"name": "p"}, "spec": {"hostNetwork": true}, "status": {"podIP": "192.0.2.1"}}`),
		"agents")
	r.Replace("east", registry.Pods, []*registry.Object{pod})
	owners := newAddressOwners(r, &Settings{config: Config{RootNamespace: "root"}})
	node := netip.MustParseAddr("192.0.2.1")
	for namespace, want := range map[string]bool{"acme": true, "agents": false, "root": false} {
		service := registry.Decode("east", registry.Services, []byte(`{"metadata": {"name": "x"}}`), namespace)
		in := new(serviceInput)
		endpoints := []registry.Endpoint{{SliceEndpoint: &registry.SliceEndpoint{Address: node}}}
		kept, local := owners.checkEndpoints(in, registry.Instance{Object: service, Endpoints: endpoints})
		if len(kept) != 1 || local[node] != want || (len(in.found) == 1) != want {
			t.Errorf("%s: kept %d, local %v, findings %v", namespace, len(kept), local, in.found)
		}
	}
}

func TestStatusIsSharedAmongNamespaces(t *testing.T) {
	got := fairShare(strings.Fields("a1 a2 a3 a4 b1 c1 c2"), 5, func(s string) string { return s[:1] })
	if want := strings.Fields("a1 a2 b1 c1 c2"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
