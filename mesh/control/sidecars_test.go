package control

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// optOut has the setting by whether REGISTRY_ONLY is to be enforced. That is the default.
var optOut = map[bool]*bool{false: new(false)}

func TestSidecarsCloseTheirClients(t *testing.T) {
	const only, any, web = "outboundTrafficPolicy: {mode: REGISTRY_ONLY}", "outboundTrafficPolicy: {mode: ALLOW_ANY}",
		", workloadSelector: {labels: {app: web}}"
	n := 0
	sidecar := func(namespace, spec string) string {
		n++ // so that none has an earlier valid version
		return fmt.Sprintf("{apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {name: s%d, namespace: %s}, spec: {%s}}\n---\n",
			n, namespace, spec)
	}
	for _, enforce := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
			m.write(callers)
			m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}, EnforceRegistryOnly: optOut[enforce]})
			m.setPolicies("")
			for _, c := range []struct{ objects, closed, report string }{
				{sidecar("shop", only), "shop/web shop/db", ""},
				{sidecar("shop", only+web), "shop/web", ""},
				{sidecar("shop", "outboundTrafficPolicy: {}, egress: [{hosts: ['*/*']}]"), "shop/web shop/db", ""},
				{sidecar("shop", any), "", ""},
				{sidecar("istio-system", only+web), "", ""},
				{sidecar("istio-system", only) + sidecar("shop", any), "shop/web shop/db bank/web", "ALLOW_ANY has no effect"},
				{sidecar("shop", "egress: [{hosts: ['./*']}]"), "", "spec.egress: is not enforced"},
				{sidecar("shop", "outboundTrafficPolicy: {mode: REGISTRY}"+web), "shop/web shop/db", "must have only the mode"},
				{sidecar("bank", "outboundPolicy: {}"), "bank/web", "unknown field"},
			} {
				m.write(c.objects)
				if !enforce {
					c.closed = ""
					c.report = "mesh.enforceRegistryOnly"
				}
				var closed []string
				for _, name := range []string{"shop/web", "shop/db", "bank/web"} {
					namespace, app, _ := strings.Cut(name, "/")
					m.table().eachDestination(func(d *mesh.Destination) {
						if d.Outside.Kind == mesh.RegistryOnly && d.ExistsFor(mesh.Client{Namespace: namespace, Labels: map[string]string{"app": app}}) {
							closed = append(closed, name)
						}
					})
				}
				reports := fmt.Sprint(m.Findings.Ignored(), m.Findings.warnings(), m.Findings.faulty())
				if strings.Join(closed, " ") != c.closed || !strings.Contains(reports, cmp.Or(c.report, "[] [] []")) {
					t.Errorf("%scloses %q and reports %s; want %q and %q", c.objects, closed, reports, c.closed, c.report)
				}
			}
		})
	}
}

func TestTheMeshConfigTurnsPassthroughOff(t *testing.T) {
	for _, enforce := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
			m.write(callers)
			m.Controller, m.policies = startMesh(t, Config{Files: []string{m.file}, EnforceRegistryOnly: optOut[enforce]})
			m.setPolicies("")
			for _, registryOnly := range []bool{true, false} {
				m.env.Policies.SetMesh(policy.Mesh{RegistryOnly: registryOnly})
				m.write(callers)
				if got := m.sent(mesh.SettingsKey).Settings.Passthrough; got == (enforce && registryOnly) {
					t.Errorf("with REGISTRY_ONLY %t and the setting %t, passthrough is %t", registryOnly, enforce, got)
				}
			}
		})
	}
}
