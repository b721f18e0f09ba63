package control

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/kuma"
)

func TestOutboundRestrictionsNameTheProxiesThatIgnoreThem(t *testing.T) {
	pod := func(namespace, metadata, ip string) string {
		return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: %s, %s},
 spec: {containers: [{name: a, image: a}]}, status: {podIP: %s}}`+"\n---\n", namespace, metadata, ip)
	}
	injected := pod("shop", "labels: {chancery.dev/capture: node, security.istio.io/tlsMode: istio}", "10.2.0.1")
	ambient := pod("bank", "annotations: {ambient.istio.io/redirection: enabled}", "10.2.0.2")
	const external = `{type: ExternalService, mesh: default, name: pay, tags: {kuma.io/service: pay},
 networking: {address: "192.0.2.1:443"}}` + "\n---\n"
	rule := func(exportTo string) string {
		return destinationRuleYAML("shop",
			"host: cart, exportTo: ['"+exportTo+"'], trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}")
	}
	synctest.Test(t, func(t *testing.T) {
		m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
		m.write(injected)
		m.Controller, m.policies = startMesh(t, Config{
			Files: []string{m.file}, Passthrough: new(false), Kuma: kuma.Config{Mode: kuma.Enforce},
		})
		m.setPolicies("")
		const gap = " not enforced for 1 pod with ztunnel (bank/web)"
		for _, x := range []struct {
			objects          string
			gaps, rule, pair bool
		}{
			{injected + rule("*"), false, false, false},
			{injected + ambient + rule("*"), true, true, true},
			{ambient + rule("."), true, false, false},
		} {
			m.write(cartService + external + x.objects)
			status, err := m.Status.GetMeshStatus(t.Context(), new(chanceryv1.GetMeshStatusRequest))
			if err != nil {
				t.Fatal(err)
			}
			var services kuma.Status
			resp, err := m.Status.GetExternalServices(t.Context(), new(chanceryv1.GetExternalServicesRequest))
			if err != nil || json.Unmarshal(resp.GetStatus(), &services) != nil || services.Enforced == x.gaps {
				t.Errorf("the external services are %s: %v", resp.GetStatus(), err)
			}
			unenforced, plaintext := m.Coverage.Gaps()
			findings := fmt.Sprint(unenforced, plaintext)
			warnings := fmt.Sprint(status.Warnings)
			for _, c := range []struct {
				want             bool
				finding, warning string
			}{
				{x.gaps, "mesh.passthrough: false is" + gap, "mesh.passthrough: false is" + gap},
				{x.gaps, "Kuma's permissions are" + gap, "pay: not enforced for pods with ztunnel"},
				{x.rule, "DestinationRule shop/", "ztunnel does not read DestinationRules"},
				{x.pair, "(shop/web) and 1 pod with ztunnel (bank/web), calls are plaintext", "calls are plaintext"},
			} {
				if strings.Contains(findings, c.finding) != c.want || strings.Contains(warnings, c.warning) != c.want {
					t.Errorf("%q should be reported: %t\nfindings %s\nwarnings %s", c.finding, c.want, findings,
						warnings)
				}
			}
		}
	})
}

func TestEnforcedPermissionsWithPassthroughAreAFinding(t *testing.T) {
	for _, mode := range []kuma.Mode{kuma.Report, kuma.Enforce} {
		for _, passthrough := range []*bool{nil, new(true), new(false)} {
			synctest.Test(t, func(t *testing.T) {
				m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
				m.write(cartService)
				c := Config{Files: []string{m.file}, Passthrough: passthrough, Kuma: kuma.Config{Mode: mode}}
				if mode == kuma.Enforce && passthrough == nil {
					if _, err := Parse(&c, nil); err == nil || !strings.Contains(err.Error(), "mesh.passthrough: required") {
						t.Errorf("permissions are enforced beside the default passthrough: %v", err)
					}
					return
				}
				m.Controller, m.policies = startMesh(t, c)
				m.setPolicies("")
				on := passthrough == nil || *passthrough
				unenforced, _ := m.Coverage.Gaps()
				if slices.Contains(unenforced, kuma.PassthroughGap) != (mode == kuma.Enforce && on) {
					t.Errorf("mode %s with passthrough %t: %q", mode, on, unenforced)
				}
			})
		}
	}
}
