package control

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

const (
	httpsPort = "ports: [{name: a, number: 443, protocol: TLS}]"
	tcpPort   = "ports: [{name: a, number: 5432, protocol: TCP}]"
	apiHost   = "hosts: [api.example.com], resolution: DNS, " + httpsPort
	apiOpen   = "api.example.com:443>api.example.com:443"

	payService = `{apiVersion: v1, kind: Service, metadata: {name: pay, namespace: shop},
 spec: {type: ExternalName, externalName: api.example.com}}
---
`
	ratesService = `{apiVersion: kuma.io/v1alpha1, kind: ExternalService, mesh: default, metadata: {name: rates},
 spec: {tags: {kuma.io/service: rates}, networking: {address: "rates.example.com:443", disableHostDNSEntry: true}}}
---
`
)

// startEgress starts a mesh without passthrough, in which some namespaces may write entries.
func startEgress(t *testing.T, namespaces ...string) *fileMesh {
	m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
	m.write(callers)
	m.Controller, m.policies = startMesh(t, Config{
		Files: []string{m.file}, Passthrough: new(false), EgressNamespaces: namespaces,
		Kuma: kuma.Config{Mode: kuma.Enforce},
	})
	m.setPolicies("")
	return m
}

func outsideYAML(namespace, name, spec string) string {
	return entryYAML("Service", "name: "+name+", namespace: "+namespace, spec)
}

// opened lists what entries open for the clients of a namespace, as DIALED:PORT>ENDPOINT.
func (m *fileMesh) opened(namespace string) string {
	var all []string
	m.table().eachDestination(func(d *mesh.Destination) {
		if d.Outside == nil {
			return
		}
		if len(d.Hosts) > 0 || (d.Outside.Namespace != "" && len(d.Addresses) > 0) {
			m.Errorf("%s has host names, and so would stand in for a provider", d.Name)
		}
		dialed := d.Outside.Name
		if d.Outside.Subnet.IsValid() {
			dialed = d.Outside.Subnet.String()
		}
		for _, ip := range slices.Concat(d.Addresses[""], d.LocalAddresses[""]) {
			dialed += ip.String()
		}
		for _, p := range d.For(mesh.Client{Namespace: namespace}).Ports {
			text := fmt.Sprint(dialed, ":", p.Number)
			for _, e := range p.Endpoints {
				text += fmt.Sprint(">", e.Address, ":", e.Port)
			}
			if p.TLS.Mode != mesh.Disable {
				text += fmt.Sprintf(",%s,%s,%s", p.TLS.Mode, p.TLS.SNI, p.TLS.SANs)
			}
			all = append(all, text)
		}
	})
	slices.Sort(all)
	return strings.Join(all, " ")
}

// reports returns what the status says about ServiceEntries and DestinationRules.
func (m *fileMesh) reports() string {
	all := m.Findings.warnings()
	for _, o := range m.Findings.faulty() {
		all = append(all, fmt.Sprint(o.Kind, " ", o.Namespace, "/", o.Name, ": ", o.Errors))
	}
	return strings.Join(slices.DeleteFunc(all, func(s string) bool {
		return !strings.HasPrefix(s, "ServiceEntry") && !strings.HasPrefix(s, "DestinationRule")
	}), "\n")
}

func (m *fileMesh) expectOpened(objects, namespace, want, report string) {
	m.Helper()
	m.write(objects)
	if got := m.opened(namespace); got != want {
		m.Errorf("%sopens %q for %s; want %q", objects, got, namespace, want)
	}
	if got := m.reports(); !strings.Contains(got, report) || (report == "" && got != "") {
		m.Errorf("%sis reported as %q; want %q", objects, got, report)
	}
}

func TestEntriesOpenOrAreReported(t *testing.T) {
	const db, static = "hosts: [db.example.com], " + tcpPort, ", resolution: STATIC, endpoints: "
	const https = "hosts: [api.example.com], " + httpsPort
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "shop")
		for _, c := range [][3]string{
			{apiHost, apiOpen, ""},
			{https + ", location: MESH_EXTERNAL", apiOpen, ""},
			{"hosts: [API.example.com], ports: [{name: http, number: 80, targetPort: 8080}]",
				"api.example.com:80>api.example.com:8080", ""},
			{https + static + "[{address: 192.0.2.1, ports: {a: 1}}, {address: 192.0.2.2}]",
				"api.example.com:443>192.0.2.1:1>192.0.2.2:443", ""},
			{apiHost + ", endpoints: [{address: eu.example.com}]", "api.example.com:443>eu.example.com:443", ""},
			{db + ", addresses: [192.0.2.2/31]", "192.0.2.2:5432>192.0.2.2:5432 192.0.2.3:5432>192.0.2.3:5432", ""},
			{db + ", addresses: [240.0.0.1], resolution: DNS", "240.0.0.1:5432>db.example.com:5432", ""},
			{https + ", addresses: ['2001:db8::1']", "2001:db8::1:443>2001:db8::1:443", ""},

			{db + ", resolution: DNS", "db.example.com:5432>db.example.com:5432", ""},
			{"hosts: ['*.example.com'], " + tcpPort, "", "TCP carries no host name"},
			{db + static + "[{address: 192.0.2.1}]", "db.example.com:5432>192.0.2.1:5432", "add spec.addresses"},
			{db + ", addresses: [10.0.0.0/8]", "10.0.0.0/8:5432>10.0.0.0/8:5432", ""},
			{db + ", addresses: [0.0.0.0/0]", "0.0.0.0/0:5432>0.0.0.0/0:5432", ""},
			{db + ", addresses: [169.254.169.0/24]", "", "not the address of another host"},
			{"hosts: ['*'], " + httpsPort, "", "not a full DNS name"},
			{"hosts: ['*.cluster.local'], " + httpsPort, "", "belongs to a Service or pod"},
			{db + ", addresses: [127.0.0.1]", "", "not the address of another host"},
			{db + ", addresses: [x]", "", "invalid IP address"},
			{"hosts: ['*.example.com', api.example.com], " + httpsPort, "*.example.com:443>*.example.com:443 " + apiOpen, ""},
			{"hosts: [192.0.2.1], " + httpsPort, "", "not a full DNS name"},
			{"hosts: [a.example.com], ports: [{number: 53, protocol: UDP}]", "", "do not capture UDP"},
			{"hosts: [a.example.com], ports: [{number: 443, protocol: HTPS}]", "", `"HTPS" is unknown`},
			{"hosts: [a.example.com], ports: [{number: 15001, protocol: HTTP}]", "", "the proxy's own"},
			{"hosts: [a.example.com]", "", "no usable port"},
			{httpsPort, "", "no hosts"},
			{apiHost + ", location: MESH_INTERNAL", "", "spec.location"},
			{apiHost + ", endpoint: []", "", "spec.endpoint: unknown field"},
			{apiHost + ", subjectAltNames: [a.example.com]", apiOpen, "spec.subjectAltNames"},
			{https + ", resolution: DYNAMIC_DNS", apiOpen, ""},
			{https + ", resolution: DSN", "", "is not supported"},
			{https + ", resolution: STATIC", "", "no usable endpoint"},
			{https + ", endpoints: [{address: 192.0.2.1}]", "", "must be STATIC or DNS"},
			{https + static + "[{address: 127.0.0.1}]", ":443>127.0.0.1:443", ""}, // only for a provider
			{https + static + "[{address: 127.0.0.1}, {address: 192.0.2.1}]", "api.example.com:443>192.0.2.1:443", "is ignored"},
			{https + static + "[{address: 192.0.2.1, labels: {security.istio.io/tlsMode: istio}}]", "",
				"asks for mTLS"},
			{https + static + "[{address: 192.0.2.1, weight: 2}]", "api.example.com:443>192.0.2.1:443", "weight"},
			{https + static + "[{address: 192.0.2.1, ports: {b: 1}}]", "api.example.com:443>192.0.2.1:443", "lacks"},
			{"hosts: ['*.example.com'], workloadSelector: {labels: {a: b}}", "", "defines no service"},
		} {
			m.expectOpened(outsideYAML("shop", "e", "exportTo: [.], "+c[0]), "shop", c[1], c[2])
		}
		m.expectOpened(callers, "shop", "", "")
	})
}

func TestNoEntryOpensAnythingByDefault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t)
		for _, namespace := range []string{"shop", "istio-system"} {
			m.expectOpened(outsideYAML(namespace, "e", apiHost), "shop", "", "mesh.egressNamespaces does not list")
		}
	})
	_, err := Parse(&Config{Files: []string{"a"}, EgressNamespaces: []string{"team-*"}}, nil)
	if err == nil || !strings.Contains(err.Error(), "mesh.egressNamespaces") {
		t.Errorf("a pattern gives %v", err)
	}
}

func TestInvariant13AnEntryServesOnlyItsNamespace(t *testing.T) {
	const wider, root = "only entries in istio-system can serve other namespaces", "istio-system"
	elsewhere := "hosts: [api.example.com], exportTo: [.], resolution: STATIC, endpoints: [{address: 192.0.2.9}], " +
		httpsPort
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "*")
		for _, c := range []struct{ objects, shop, bank, report string }{
			{outsideYAML("shop", "e", apiHost), apiOpen, "", wider},
			{outsideYAML("shop", "e", apiHost+", exportTo: [shop, bank]"), apiOpen, "", wider},
			{outsideYAML("shop", "e", apiHost+", exportTo: [bank]"), "", "", wider},
			{outsideYAML(root, "e", apiHost), apiOpen, apiOpen, ""},
			{outsideYAML(root, "e", apiHost+", exportTo: [bank]"), "", apiOpen, ""},
			{outsideYAML(root, "e", apiHost+", exportTo: [.]"), "", "", ""},
			{outsideYAML(root, "e", apiHost+", exportTo: ['~']"), "", "", "is not a namespace"},
			{outsideYAML(root, "e", apiHost+", exportto: [bank]"), "", "", "unknown field"},
			{strings.Replace(outsideYAML(root, "e", apiHost), "spec:", "exportTo: [bank], spec:", 1), "", "",
				"unknown"},
			{outsideYAML("bank", "a", elsewhere) + outsideYAML(root, "e", apiHost), apiOpen, apiOpen,
				"ServiceEntry istio-system/e also opens"},
			{outsideYAML("bank", "a", elsewhere) + outsideYAML("shop", "e", apiHost+", exportTo: [.]"), apiOpen,
				"api.example.com:443>192.0.2.9:443", ""},
		} {
			m.expectOpened(c.objects, "shop", c.shop, c.report)
			m.expectOpened(c.objects, "bank", c.bank, c.report)
		}
	})
}

func TestAnEntryTakesNothingOfServicesPodsOrExternalServices(t *testing.T) {
	const service, external = "belongs to a Service or pod", "belongs to an ExternalService"
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "*")
		for _, c := range [][2]string{
			{"hosts: [a.example.com], addresses: [10.96.0.7]", service},
			{"hosts: [a.example.com], addresses: [10.1.0.8]", service},
			{"hosts: [a.example.com], resolution: STATIC, endpoints: [{address: 10.1.0.8}]", service},
			{"hosts: [a.example.com], resolution: DNS, endpoints: [{address: cart.shop.svc}]", service},
			{"hosts: [cart.shop]", service},
			{"hosts: [cart.shop.svc.cluster.local]", "not a full DNS name outside the cluster"},
			{"hosts: [10-1-0-8.shop.pod.cluster.local]", service},
			{"hosts: [rates.example.com]", external},
			{"hosts: [rates.mesh]", external},
			{"hosts: [rates.example.com], addresses: [240.1.1.1], resolution: DNS", external},
			{"hosts: [a.example.com], resolution: DNS, endpoints: [{address: rates.example.com}]", external},
		} {
			entry := outsideYAML("istio-system", "e", c[0]+", "+httpsPort)
			m.expectOpened(entry+callers+selectingCart+ratesService, "shop", "", c[1])
		}
		for host, owner := range map[string]string{
			"hosts: [a.example.com], addresses: [10.1.0.8]": callers, "hosts: [cart.shop]": selectingCart,
			"hosts: [rates.example.com]": ratesService,
		} {
			entry := outsideYAML("istio-system", "e", host+", "+httpsPort)
			for _, objects := range []string{entry, entry + owner, entry} { // the entry itself does not change
				if m.write(objects); (m.opened("shop") != "") != (objects == entry) {
					t.Errorf("%sopens %q", objects, m.opened("shop"))
				}
			}
		}
	})
}

func TestDestinationRulesApplyToEntries(t *testing.T) {
	const spec = "hosts: [api.example.com], ports: [{name: http, number: 80, targetPort: 443}]"
	const plain = "api.example.com:80>api.example.com:443"
	const simple = "host: api.example.com, trafficPolicy: {tls: {mode: SIMPLE}}"
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "*")
		own := outsideYAML("shop", "e", spec+", exportTo: [.]")
		shared := outsideYAML("istio-system", "e", spec)
		m.expectOpened(own+destinationRuleYAML("shop", simple), "shop", plain+",SIMPLE,api.example.com,[]", "")
		m.expectOpened(own+destinationRuleYAML("bank", simple), "shop", plain, "its TLS settings are not enforced")
		m.expectOpened(shared+destinationRuleYAML("bank", simple), "shop", plain, "")
		m.expectOpened(own+destinationRuleYAML("shop", strings.Replace(simple, "tls:", "tsl:", 1)), "shop",
			"api.example.com:80,CLOSED,api.example.com,[://closed]", "tsl")
		m.expectOpened(outsideYAML("istio-system", "e", spec+", subjectAltNames: [b.example.com]")+
			destinationRuleYAML("istio-system", "host: '*.example.com', trafficPolicy: {portLevelSettings: "+
				"[{port: {number: 80}, tls: {mode: SIMPLE}}]}"),
			"shop", plain+",SIMPLE,api.example.com,[b.example.com]", "")
	})
}

func TestEntriesHaveABudgetForEachNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "*")
		objects := outsideYAML("shop", "e", apiHost+", exportTo: [.]")
		for i := range maxOutsideEndpoints/256 + 1 {
			ip := netip.AddrFrom4([4]byte{198, 18, byte(i), 0})
			objects += outsideYAML("bank", fmt.Sprint("e", i),
				fmt.Sprintf("hosts: [a.example.com], exportTo: [.], addresses: [%s/24], %s", ip, tcpPort))
		}
		m.expectOpened(objects, "shop", apiOpen, "bank/e7: [with it, the entries for bank exceed")
		if n := len(strings.Fields(m.opened("bank"))); n != 7*256 {
			t.Errorf("bank has %d destinations", n)
		}
	})
}

func TestCallsToOutsideHostsAreExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "shop", "bank")
		m.write(callers + selectingCart + ratesService + payService + outsideYAML("shop", "api", apiHost+", exportTo: [.]") +
			outsideYAML("shop", "short", "hosts: [example.org, '*.example.net'], "+httpsPort) +
			outsideYAML("shop", "db", "hosts: [db.example.com], addresses: [192.0.2.0/30, 198.18.0.0/15], "+tcpPort) +
			outsideYAML("bank", "e", "hosts: [bank.example.com], "+httpsPort) +
			outsideYAML("istio-system", "e", "hosts: [root.example.com], "+httpsPort))
		for _, c := range []struct {
			to      string
			verdict why.Verdict
			want    string
		}{
			{"api.example.com:443", why.Healthy, "to api.example.com:443 is allowed"},
			{"example.org:443", why.Healthy, "to example.org:443 is allowed"},
			{"192.0.2.1:5432", why.Healthy, "is allowed"},
			{"api.example.com:80", why.Unhealthy, "ServiceEntry shop/api: it does not open port 80"},
			{"192.0.2.4:5432", why.Unhealthy, "no ServiceEntry opens it"},
			{"a.example.net:443", why.Healthy, "is allowed"},
			{"198.19.0.1:5432", why.Healthy, "is allowed"},
			{"shop/pay:443", why.Healthy, "is allowed"},
			{"bank.example.com:443", why.Unhealthy, "bank/e serves only its own namespace"},
			{"root.example.com:443", why.Unhealthy, "does not list the namespace istio-system"},
			{"rates.mesh:443", why.Unhealthy, "may use no backend"},
			{"10.96.0.7:81", why.Unhealthy, "no such TCP port"},
			{"typo.shop:80", why.Unhealthy, "no service shop/typo"},
			{"10.1.0.8:80", "", "the address of pod shop/web"},
			{"api.example.com", why.Incomplete, "did not check it"},
		} {
			if verdict, got := m.explainCall("shop/web", c.to); verdict != c.verdict || !strings.Contains(got, c.want) {
				t.Errorf("%s: %s: %s\nwant %s: %s", c.to, verdict, got, c.verdict, c.want)
			}
		}
		for to, wildcard := range map[string]bool{"a.example.net:443": true, "example.org:443": false} {
			if got := fmt.Sprint(m.diagnoseCall("shop/web", to)); strings.Contains(got, "does not resolve it") != wildcard {
				t.Errorf("%s: %s", to, got)
			}
		}
		if verdict, got := m.explainCall("shop/bare", "192.0.2.4:5432"); verdict != why.Incomplete {
			t.Errorf("without a proxy: %s: %s", verdict, got)
		}
	})
}

func TestNamesFollowFromWildcardsAndExternalNames(t *testing.T) {
	const ports = "ports: [{name: http, number: 80}]"
	const wildcard = "*.example.com:80>*.example.com:80"
	const secured = "api.example.com:80>api.example.com:80,SIMPLE,api.example.com,[]"
	shared := outsideYAML("istio-system", "e", "hosts: ['*.example.com'], "+ports)
	own := outsideYAML("shop", "e", "hosts: ['*.example.com'], exportTo: [.], "+ports)
	rule := func(namespace, host string) string {
		return destinationRuleYAML(namespace, "host: "+host+", trafficPolicy: {tls: {mode: SIMPLE}}")
	}
	aliases := func(to string) string {
		return fmt.Sprintf(" pay.shop.svc.cluster.local:80>%s pay.shop.svc:80>%[1]s pay.shop:80>%[1]s pay:80>%[1]s", to)
	}
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "*")
		for _, c := range [][3]string{
			{shared + rule("shop", "api.example.com"), wildcard + " " + secured, wildcard},
			{own + rule("istio-system", "api.example.com"), wildcard + " " + secured, ""},
			{own + ratesService, wildcard + " rates.example.com:80", ""},
			{shared, wildcard, wildcard},
			{shared + payService, wildcard + aliases("api.example.com:80"), wildcard},
			{shared + payService + rule("shop", "pay"), wildcard + aliases("api.example.com:80,SIMPLE,api.example.com,[]"), wildcard},
			{payService, "", ""},
		} {
			m.expectOpened(c[0], "shop", c[1], "")
			m.expectOpened(c[0], "bank", c[2], "")
		}
	})
}

func TestOnlyAnAdminsEntryStandsInForAProvider(t *testing.T) {
	for namespace, want := range map[string]bool{"istio-system": true, "shop": false} {
		for _, endpoint := range []string{"127.0.0.1", "192.0.2.1"} {
			r := registry.New([]string{"east"}, destinationrule.Kind)
			r.Replace("east", registry.ServiceEntries, []*registry.Object{registry.Decode("east", registry.ServiceEntries,
				[]byte(`{"metadata": {"name": "e"}, "spec": {"hosts": ["authz.local"], "resolution": "STATIC",
				"endpoints": [{"address": "`+endpoint+`"}], "ports": [{"number": 9191, "protocol": "HTTP"}]}}`), namespace)})
			objects := &clusterObjects{settings: withDefaults(&Config{EgressNamespaces: []string{"*"}}), registry: r}
			in := egressInput{list: r.List, rules: objects.settings.indexRules(nil)}
			provides := false
			for _, d := range planEgress(objects, in, update{}).opened {
				provides = provides || d.Provides("authz.local", 9191)
				if endpoint == "127.0.0.1" && d.Preloaded() {
					t.Errorf("applications can dial %s", d.Name)
				}
			}
			if provides != want {
				t.Errorf("an entry in %s for %s is the provider: %t", namespace, endpoint, provides)
			}
		}
	}
}

func TestWhyPrintsTheEntryThatOpensACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "shop")
		for _, to := range []string{"a.example.com:80", "example.org:443", "db.example.com:5432", "[2001:db8::]:22"} {
			m.write(callers)
			_, entry, _ := strings.Cut(strings.TrimSuffix(m.fixes(to), "]"), "apply: ")
			m.write(callers + entry)
			if verdict, got := m.explainCall("shop/web", to); verdict != why.Healthy || m.reports() != "" {
				t.Errorf("%s with %q: %s %s", to, entry, got, m.reports())
			}
		}
		for to, want := range map[string]string{
			"b.example.com:8080": "[apply: {", "127.0.0.1:80": "[call a full", "a_b.example.com:80": "[call a full",
		} {
			if got := m.fixes(to); !strings.HasPrefix(got, want) {
				t.Errorf("%s: got %s, want %s", to, got, want)
			}
		}
	})
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t)
		m.write(callers)
		if got := m.fixes("a.example.com:80"); !strings.Contains(got, "add shop to mesh.egressNamespaces") {
			t.Errorf("for a namespace that is not listed, got %s", got)
		}
	})
}

// fixes returns what `why` advises about a call from shop/web to the outside.
func (m *fileMesh) fixes(to string) string {
	var all []string
	for _, c := range m.diagnoseCall("shop/web", to).Checks {
		if c.Name == "egress" {
			all = append(all, c.Fix)
		}
	}
	return fmt.Sprint(all)
}

func TestOneHostTakesATCPPort(t *testing.T) {
	entry := func(name, value, spec string) string {
		return entryYAML("Service", fmt.Sprintf("name: %s, namespace: shop, annotations: {%s: %q}", name,
			registry.TakesPortsAnnotation, value), "exportTo: [.], "+spec)
	}
	const db = "hosts: [db.example.com], " + tcpPort
	synctest.Test(t, func(t *testing.T) {
		m := startEgress(t, "shop")
		for _, c := range [][3]string{
			{entry("a", "true", db), "shop/a", ""},
			{entry("a", "false", db), "", ""},
			{entry("a", "yes", db), "", "use true or false"},
			{entry("a", "true", apiHost), "", "needs exactly one host"},
			{entry("a", "true", "hosts: [a.example.com, b.example.com], "+tcpPort), "", "needs exactly one host"},
			{entry("a", "true", db) + entry("b", "true", "hosts: [b.example.com], "+tcpPort), "shop/a", "shop/a also has"},
		} {
			m.write(callers + c[0])
			takers := ""
			m.table().eachDestination(func(d *mesh.Destination) {
				if d.Outside != nil && d.Outside.TakesPort {
					takers += d.Outside.By
				}
			})
			if got := m.reports(); takers != c[1] || !strings.Contains(got, c[2]) || (c[2] == "" && got != "") {
				t.Errorf("%sgives the port to %q, and is reported as %q", c[0], takers, got)
			}
			_, said := m.explainCall("shop/web", "192.0.2.9:5432")
			if strings.Contains(said, "shop/a gets the connection") != (takers != "") {
				t.Errorf("%sis explained as %q", c[0], said)
			}
		}
	})
}

func TestListedNetworksReplaceTheGuessedOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
		m.write(callers)
		m.Controller, m.policies = startMesh(t, Config{
			Files: []string{m.file}, EgressNamespaces: []string{"shop"}, ClusterNetworks: []string{"10.1.0.1/24"},
		})
		m.setPolicies("")
		m.write(callers + selectingCart)
		if got := fmt.Sprint(m.sent(mesh.SettingsKey).Settings.Networks); got != "[10.1.0.0/24 10.96.0.0/16]" {
			t.Errorf("wildcards exclude %s", got)
		}
	})
	_, err := Parse(&Config{Files: []string{"a"}, ClusterNetworks: []string{"10.1.0.0"}}, nil)
	if err == nil || !strings.Contains(err.Error(), "mesh.clusterNetworks") {
		t.Errorf("an address gives %v", err)
	}
}
