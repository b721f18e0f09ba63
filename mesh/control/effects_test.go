package control

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/kuma"
)

func TestStatusJudgesObjectsByTheirEffect(t *testing.T) {
	const (
		sidecar = "{apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {name: s, namespace: shop}, spec: {%s}}\n---\n"
		hidden  = "{apiVersion: v1, kind: Service, spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]},\n" +
			" metadata: {name: own, namespace: shop, annotations: {networking.istio.io/exportTo: '%s'}}}\n---\n"
		istioPod = "{apiVersion: v1, kind: Pod, spec: {containers: [{name: a, image: a}]}, status: {podIP: 10.1.0.9},\n" +
			" metadata: {name: a, namespace: bank, annotations: {sidecar.istio.io/status: '{}'}}}\n---\n"
		kumaService = "{type: ExternalService, name: api, tags: {kuma.io/service: api, kuma.io/protocol: http},\n" +
			" networking: {address: 'api.example.com:80'}}\n---\n"
		toTLS = "hosts: [api.example.com], resolution: DNS, ports: [{name: http, number: 80, targetPort: 443}]"
	)
	typo := outsideYAML("shop", "e", strings.Replace(apiHost, "resolution", "resolutoin", 1))
	rule := destinationRuleYAML("shop", "host: api.example.com, trafficPolicy: {tls: {mode: SIMPLE}}")
	registryOnly := fmt.Sprintf(sidecar, "outboundTrafficPolicy: {mode: REGISTRY_ONLY}")
	cases := []struct{ objects, closed, open string }{ // the findings without and with passthrough
		{outsideYAML("shop", "e", apiHost), "", ""},
		{outsideYAML("shop", "e", apiHost+", endpoints: [{address: eu.example.com, weight: 2}]"), "", ""},
		{outsideYAML("shop", "e", "hosts: [ntp.example.com], ports: [{number: 123, protocol: UDP}]"), "", ""},
		{typo, "ServiceEntry shop/e: spec.resolutoin: unknown field", ""},
		{typo + registryOnly, "shop/e", "shop/e"},
		{outsideYAML("shop", "e", "hosts: [a.example.com, '*'], "+httpsPort), `"*" is not opened`, ""},
		{outsideYAML("bank", "e", apiHost), "does not list the namespace bank", ""},
		{outsideYAML("bank", "e", apiHost) + istioPod, "", ""},
		{outsideYAML("bank", "e", "hosts: [a.test], addresses: [10.1.0.8], "+httpsPort) + istioPod, "", ""},
		{outsideYAML("shop", "e", apiHost+", exportTo: [shop, bank]"), "serves only its own", "serves only its own"},
		{outsideYAML("shop", "e", toTLS) + rule, "start no TLS", "start no TLS"},
		{outsideYAML("shop", "e", toTLS+", exportTo: [.]") + rule, "", ""},
		{kumaService + rule, "the host of a Kuma ExternalService", "the host of a Kuma ExternalService"},
		{kumaService + strings.Replace(rule, "api.example.com", "'*.example.com'", 1), "of a Kuma", "of a Kuma"},
		{kumaService, "", ""},
		{fmt.Sprintf(sidecar, "egress: [{hosts: ['./*']}]"), "Sidecar shop/s: spec.egress", ""},
		{fmt.Sprintf(sidecar, "outboundTrafficPolicy: {mode: ALLOW_ANY}"), "ALLOW_ANY has no effect", ""},
		{fmt.Sprintf(hidden, "."), "Service shop/own", ""},
		{fmt.Sprintf(hidden, "*"), "", ""},
	}
	for _, passthrough := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := &fileMesh{T: t, file: filepath.Join(t.TempDir(), "mesh.yaml")}
			m.write(callers)
			m.Controller, m.policies = startMesh(t, Config{
				Files: []string{m.file}, Passthrough: &passthrough, EgressNamespaces: []string{"shop"},
				Kuma: kuma.Config{Mode: kuma.Enforce},
			})
			m.setPolicies("")
			for _, c := range cases {
				m.write(callers + c.objects)
				want := map[bool]string{false: c.closed, true: c.open}[passthrough]
				got := strings.Join(collect.Map(m.Status.Problems(), func(f health.Finding) string { return f.Cause }), "; ")
				if !strings.Contains(got, want) || (want == "" && got != "") {
					t.Errorf("with passthrough %t, %sgives %q; want %q", passthrough, c.objects, got, want)
				}
			}
		})
	}
}
