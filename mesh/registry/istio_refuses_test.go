package registry

import (
	"fmt"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyWhatIstioRefusesIsRefused(t *testing.T) {
	const host = "hosts: [a.example.com], "
	for spec, want := range map[string]string{
		host + "ports: [{name: a, number: 80, protocol: http}, {name: b, number: 81, protocol: HTTP_PROXY}]": "",
		host + "location: MESH_INTERNAL, exportTo: ['~'], addresses: [10.0.0.0/8, '::1']":                    "",
		host + "resolution: STATIC, endpoints: [{address: 'unix:///a', weight: 2}], ports: null":             "",
		host + "resolution: STATIC, workloadSelector: {labels: {a: b}}":                                      "",
		"hosts: [web.shop.svc.cluster.local], ports: [{name: a, number: 53, protocol: UDP}]":                 "",

		host + "resolutoin: DNS":                               "strict spec.resolutoin: unknown field",
		"host: a.example.com":                                  "spec.host",
		host + "resolution: dns":                               "spec.resolution",
		host + "location: EXTERNAL":                            "spec.location",
		host + "endpoints: [{address: 192.0.2.1}]":             "must be STATIC or DNS",
		host + "addresses: [a.example.com]":                    "spec.addresses",
		host + "exportTo: [a.b]":                               "spec.exportTo",
		host + "ports: [{name: a, number: '80'}]":              "spec.ports[0].number: invalid value",
		host + "ports: [{name: a}]":                            "spec.ports.number",
		host + "ports: [{name: a, number: 80, protocol: HTP}]": "spec.ports.protocol",
	} {
		data := pkitest.Must(yaml.YAMLToJSON([]byte("{kind: ServiceEntry, spec: {" + spec + "}}")))
		want, onlyStrict := strings.CutPrefix(want, "strict ")
		for _, strict := range []bool{false, true} {
			got := IstioRefuses(data, strict)
			refused := want != "" && (strict || !onlyStrict)
			if (len(got) > 0) != refused || (refused && !strings.Contains(fmt.Sprint(got), want)) {
				t.Errorf("%s, strict %t: got %v, want %q", spec, strict, got, want)
			}
		}
	}
}
