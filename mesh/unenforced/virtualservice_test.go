package unenforced

import (
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const toEgressGateway = `{"spec": {"hosts": ["a.example"], "http": [{"route": [{"destination": {"host": "egress"}}]}]}}`

func TestOnlyRoutesThatProtectAnOutsideHostAreFindings(t *testing.T) {
	route := func(match, host, port string) string {
		return "{match: [" + match + "], route: [{destination: {host: " + host + ", port: {number: " + port + "}}}]}"
	}
	const outside, service = "hosts: [a.example], ", "edge.istio-system.svc.cluster.local"
	toTLS := "http: [" + route("{port: 80}", "a.example", "443") + "]"
	twoHops := "tls: [" + route("{port: 443}", service, "443") + ", " + route("{port: 443}", "a.example", "443") + "]"
	for spec, finding := range map[string]bool{
		outside + toTLS:                  true,
		"hosts: ['*.example'], " + toTLS: true,

		outside + "http: [" + route("", "a.example", "443") + "]":                       true,
		outside + "tcp: [" + route("{port: 5432}", "a.example", "5433") + "]":           true,
		outside + "http: [" + route("", "istio-egressgateway", "80") + "]":              true,
		outside + "gateways: [mesh, edge], " + twoHops:                                  true,
		outside + "gateways: [edge], " + toTLS:                                          false,
		outside + "gateways: [mesh, edge], http: [" + route("", service, "80") + "]":    false,
		outside + "http: [" + route("", "a.example", "80") + "]":                        false,
		outside + "tls: [" + route("{sniHosts: [a.example]}", "a.example", "443") + "]": false,
		"hosts: [cart], http: [" + route("{port: 80}", "cart", "443") + "]":             false,
		"hosts: 1": false,
	} {
		k := Kind{Group: istioNetworking, Kind: virtualService, Version: "v1"}
		gap := k.Gap(pkitest.Must(yaml.YAMLToJSON([]byte("spec: {" + spec + "}"))))
		if strings.Contains(gap, "example go straight") != finding || (!finding && gap != "") {
			t.Errorf("%s: got %q", spec, gap)
		}
	}
}
