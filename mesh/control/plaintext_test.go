package control

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/mesh"
)

// refused lists where a namespace's plaintext is refused.
func (m *fileMesh) refused(namespace string) string {
	var all []string
	m.table().eachDestination(func(d *mesh.Destination) {
		if d.OnlyRefuses() && d.ExistsFor(mesh.Client{Namespace: namespace}) {
			all = append(all, fmt.Sprint(d.DialedName(), ":", d.Ports[0].Number))
		}
	})
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

func TestADemandForTLSNeverYieldsPlaintext(t *testing.T) {
	const http, root = "ports: [{name: http, number: 8080}]", "istio-system"
	const typo = "x: y, " // such an entry opens nothing
	entry := func(namespace, host, more string) string {
		return outsideYAML(namespace, "e", "hosts: ['"+host+"'], exportTo: ["+namespace+"], "+more)
	}
	rule := func(namespace, host, more string) string {
		return destinationRuleYAML(namespace, "host: '"+host+"', trafficPolicy: {tls: {mode: SIMPLE}"+more+"}")
	}
	synctest.Test(t, func(t *testing.T) {
		m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
		m.write(callers)
		m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}})
		m.setPolicies("")
		for _, c := range []struct {
			name, objects, shop, web string
			finding                  bool
		}{
			{"no rule", entry("shop", "a.test", http), "", "", false},
			{"no entry", rule("web", "a.test", ""), "", "a.test:80", true},
			{"closed", entry("web", "a.test", typo+http) + rule("web", "a.test", ""), "", "a.test:80 a.test:8080", true},
			{"opened", entry("shop", "a.test", http) + rule("shop", "a.test.", ""), "a.test:80", "", false},
			{"an entry's dot", entry("shop", "A.test.", http) + rule("shop", "a.test", ""), "a.test:80 a.test:8080", "", true},
			{"wildcard", entry("shop", "*.test", http) + rule("shop", "*.test", ""), "*.test:80", "", false},
			{"closed wildcard", entry("web", "*.test", typo+http) + rule("web", "*.test", ""), "", "*.test:80 *.test:8080", true},
			{"below a wildcard", outsideYAML(root, "e", "hosts: ['*.test'], "+typo+http) + rule("web", "a.test", ""),
				"", "a.test:80 a.test:8080", true},
			{"TCP", entry("shop", "a.test", tcpPort) + rule("shop", "a.test", ""), "*:5432 a.test:80", "", false},
			{"a typo in the entry", entry("shop", "a.test", typo+http) + rule("shop", "*", ""), "a.test:8080", "", true},
			{"a typo in the rule", rule("web", "a.test", ", x: y"), "", "a.test:80", true},
			{"a port without TLS", entry("web", "a.test", typo+http) + rule("web", "a.test",
				", portLevelSettings: [{port: {number: 80}, tls: {mode: DISABLE}}]"), "", "a.test:8080", true},
			{"another tenant's entry", entry("web", "a.test", typo+tcpPort) + rule(root, "a.test", ""),
				"a.test:80", "*:5432 a.test:80", true},
			{"the whole mesh", rule(root, "*.local", ""), "", "", false},
			{"ExternalName", rule("web", "a", "") + "{apiVersion: v1, kind: Service, metadata: {name: a, namespace: web}, " +
				"spec: {type: ExternalName, externalName: a.test}}",
				"", "a.web.svc.cluster.local:80 a.web.svc:80 a.web:80 a:80", true},
			{"its Service is gone", rule("web", "a", ""), "", "", false},
		} {
			m.write(c.objects)
			shop := m.refused("shop")
			web := m.refused("web")
			if shop != c.shop || web != c.web {
				t.Errorf("%s: refuses %q and %q; want %q and %q", c.name, shop, web, c.shop, c.web)
			}
			if len(m.Status.Problems()) > 0 != c.finding {
				t.Errorf("%s: the findings are %v", c.name, m.Status.Problems())
			}
		}

		m.write(entry("shop", "a.test', 'b.test", "addresses: [192.0.2.1], "+tcpPort) + rule("shop", "b.test", ""))
		if got := m.opened("shop"); !strings.Contains(got, "192.0.2.1:5432,SIMPLE,b.test") {
			t.Errorf("a rule for an entry's second host opens %q", got)
		}

		var ports []string
		for i := range 200 {
			ports = append(ports, fmt.Sprintf("{protocol: HTTP, number: %d}", 1000+i))
		}
		m.write(entry("web", "a.test', 'b.test', 'c.test", typo+"ports: ["+strings.Join(ports, ",")+"]") +
			rule("web", "*.test", "") + rule("shop", "a.test", ""))
		n := len(strings.Fields(m.refused("web")))
		if n != maxRefusals.Count || m.refused("shop") != "a.test:80" || !strings.Contains(m.reports(), "too many hosts") {
			t.Errorf("over its limit, a namespace has %d refusals, and another has %q", n, m.refused("shop"))
		}
	})
}
