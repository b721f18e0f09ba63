package control

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

const selectingCart = `
{apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop},
 spec: {clusterIP: 10.96.0.7, selector: {app: cart}, ports: [{name: http, port: 80, targetPort: 8080}]}}
---
`

func entryYAML(kind, metadata, spec string) string {
	return fmt.Sprintf("{apiVersion: networking.istio.io/v1, kind: %sEntry, metadata: {%s}, spec: {%s}}\n---\n",
		kind, metadata, spec)
}

// cartEntry returns a WorkloadEntry of machine vm1 that shop/cart selects.
func cartEntry(spec string) string {
	return entryYAML("Workload", "name: vm1, namespace: shop, labels: {app: cart}", spec)
}

const cartVM = "address: 192.0.2.1, serviceAccount: cart"

func TestServicesSelectWorkloadEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		for _, c := range [][2]string{
			{cartEntry(cartVM), " 192.0.2.1:8080,mtls"},
			{cartEntry(cartVM + ", ports: {http: 81}"), " 192.0.2.1:81,mtls"},
			{cartEntry(cartVM + ", labels: {security.istio.io/tlsMode: disabled}"), " 192.0.2.1:8080"},
			{cartEntry("address: 192.0.2.1"), " 192.0.2.1:8080"},
			{cartEntry("address: 192.0.2.1, labels: {security.istio.io/tlsMode: istio}"), ""},
			{cartEntry("address: vm.example.com, serviceAccount: cart"), ""},
			{cartEntry(cartVM + ", ports: {http: 70000}"), ""},
			{cartEntry("address: 192.0.2.1, serviceaccount: cart"), ""},
			{cartEntry(cartVM + ", network: a, locality: b, weight: 1"), " 192.0.2.1:8080,mtls"},
			{entryYAML("Workload", "name: a, namespace: shop", cartVM+", labels: {app: cart}"), " 192.0.2.1:8080,mtls"},
			{entryYAML("Workload", "name: vm1, namespace: tenant, labels: {app: cart}", cartVM), ""},
			{entryYAML("Workload", "name: vm1, namespace: shop, labels: {app: web}", cartVM), ""},
		} {
			m.write(selectingCart + c[0])
			if got := describe(m.table(), mesh.Client{}); got != "80/http"+c[1] {
				t.Errorf("%sgives %q; want %q", c[0], got, c[1])
			}
		}
		m.write(strings.Replace(selectingCart, "8080", "web", 1) + cartEntry(cartVM+", ports: {web: 82}"))
		m.expect("web", "80/http 192.0.2.1:82,mtls")
		m.setPolicies(istioPolicy("PeerAuthentication", "off",
			"{selector: {matchLabels: {app: cart}}, mtls: {mode: DISABLE}}"))
		if got := describe(m.table(), mesh.Client{}); got != "80/http 192.0.2.1:82" {
			t.Errorf("with DISABLE: %q", got)
		}
	})
}

func TestInvariant13EntriesTakeNoAddressOfAnotherNamespace(t *testing.T) {
	const pod = `{apiVersion: v1, kind: Pod,
 metadata: {name: a, namespace: shop, labels: {security.istio.io/tlsMode: istio}},
 spec: {serviceAccountName: cart, containers: [{name: a, image: a}]}, status: {podIP: 10.1.0.1}}
---
`
	const selects = "hosts: [a.example.com], workloadSelector: {labels: {app: a}}, ports: [{name: tcp, number: 80}]"
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.setPolicies("")
		m.write(selectingCart + pod +
			entryYAML("Workload", "name: a, namespace: t, labels: {app: a}",
				"address: 10.1.0.1, serviceAccount: cart") +
			entryYAML("Workload", "name: b, namespace: t, labels: {app: a}",
				"address: 192.0.2.2, serviceAccount: cart") +
			entryYAML("Service", "name: a, namespace: t", selects+", addresses: [10.96.0.7, 10.1.0.1, 240.0.0.1]") +
			entryYAML("Service", "name: b, namespace: t", strings.Replace(selects, "a.ex", "b.ex", 1)) +
			entryYAML("Service", "name: c, namespace: t", strings.Replace(selects, "a.ex", "c.ex", 1)+
				", addresses: [240.0.0.2], exportTo: [.]") +
			entryYAML("Service", "name: d, namespace: t",
				strings.Replace(selects, "a.example.com", "cart.shop.svc", 1)))
		time.Sleep(5 * time.Minute) // the grace period of the first file's identities
		const id = "[spiffe://cluster.local/ns/t/sa/cart]"
		for name, want := range map[string]string{
			"t/a.example.com": "map[:[240.0.0.1]] map[] [] " + id + " 2",
			"t/b.example.com": "map[] map[] [] " + id + " 1",
			"t/c.example.com": "map[] map[:[240.0.0.2]] [] " + id + " 2",
			"shop/cart":       "map[:[10.96.0.7]] map[] [cart.shop.svc.cluster.local cart.shop.svc cart.shop] [] 0",
		} {
			r, ok := m.table().Get(name)
			if !ok {
				t.Fatalf("%s is missing", name)
			}
			d := r.Destination
			got := fmt.Sprint(d.Addresses, d.LocalAddresses, d.Hosts, d.Identities, len(d.Ports[0].Endpoints))
			if got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
		r, _ := m.table().Get("pod:10.1.0.1")
		if fmt.Sprint(r.Pod.Identities) != "[spiffe://cluster.local/ns/shop/sa/cart]" {
			t.Errorf("the pod's address has the identities %v", r.Pod.Identities)
		}
		if m.write(selectingCart); m.table().Has("t/a.example.com") {
			t.Error("a deleted ServiceEntry is still published")
		}
	})
}

func TestAMachineHasTheLabelsOfItsEntry(t *testing.T) {
	second := func(app string) string {
		return entryYAML("Workload", "name: b, namespace: shop, labels: {chancery.dev/machine: vm1, app: "+app+"}",
			cartVM)
	}
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		if e, _ := m.Publishers.MachineEntries()("vm1", "shop", "cart"); e != nil {
			t.Errorf("before the sources are synced: %v", e)
		}
		m.setPolicies("")
		for _, c := range [][2]string{
			{cartEntry("serviceAccount: cart, labels: {app: overridden, v: a}"), "map[app:cart v:a]"},
			{second("x"), "map[app:x chancery.dev/machine:vm1]"},
			{cartEntry("serviceAccount: other"), "has no WorkloadEntry for machine vm1"},
			{entryYAML("Workload", "name: vm2, namespace: shop", cartVM), "has no WorkloadEntry"},
			{entryYAML("Workload", "name: vm1, namespace: tenant", cartVM), "has no WorkloadEntry"},
			{cartEntry(cartVM + ", labels: {v: 1}"), "shop/vm1 is invalid"},
			{cartEntry(cartVM + ", lables: {v: a}"), "shop/vm1 is invalid"},
			{entryYAML("Workload", "name: vm1, namespace: shop, label: {v: a}", cartVM), "shop/vm1 is invalid"},
			{strings.Replace(cartEntry(cartVM), "spec:", "labels: {v: a}, spec:", 1), "shop/vm1 is invalid"},
			{cartEntry(cartVM) + second("x"), "with different labels"},
		} {
			m.write(selectingCart + c[0])
			if e, _ := m.Publishers.MachineEntries()("vm1", "shop", "cart"); !strings.Contains(fmt.Sprint(*e), c[1]) {
				t.Errorf("%sgives %v; want %s", c[0], *e, c[1])
			}
		}
	})
}

func TestSelectionsAreBounded(t *testing.T) {
	const entries, hosts = 800, 200 // one ServiceEntry fits, and two do not
	objects := map[registry.Key]*registry.Object{}
	add := func(kind *registry.Kind, name, spec string) {
		data := fmt.Appendf(nil, `{"metadata": {"name": %q}, "spec": {%s}}`, name, spec)
		o := registry.Decode("east", kind, data, "t")
		objects[o.Key] = o
	}
	for i := range entries {
		add(registry.WorkloadEntries, fmt.Sprint(i), `"address": "192.0.2.1", "labels": {"a": "b"}`)
	}
	for _, name := range []string{"a", "b"} {
		var all []string
		for i := range hosts {
			all = append(all, fmt.Sprintf(`"%d.%s"`, i, name))
		}
		add(registry.ServiceEntries, name,
			`"workloadSelector": {"labels": {"a": "b"}}, "hosts": [`+strings.Join(all, ",")+"]")
	}
	s := newEntrySpace(objects)
	a := s.selections["0.a"][0]
	b := s.selections["0.b"][0]
	if len(a.entries) != entries || len(b.entries) > 0 || !b.exceeded {
		t.Errorf("the services have %d and %d entries", len(a.entries), len(b.entries))
	}
}

func TestCallsOfMachinesAreExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startFileMesh(t)
		m.policies.SetMesh(policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}})
		m.write(callers + selectingCart + cartEntry(cartVM))
		m.setPolicies(istioPolicy("AuthorizationPolicy", "p", `{selector: {matchLabels: {app: cart}}, action: DENY,
 rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/web]}}]}]}`))
		for from, want := range map[string]why.Verdict{"shop/web": why.Unhealthy, "shop/vm1": why.Healthy} {
			got, summary := m.explainCall(from, "cart")
			if got != want || (got == why.Unhealthy) != strings.Contains(summary, "DENY") {
				t.Errorf("from %s: %s: %s", from, got, summary)
			}
		}
	})
}
