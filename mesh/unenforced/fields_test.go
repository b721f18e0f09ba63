package unenforced

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/fields"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestEveryKindOfIstioIsEnforcedOrReported(t *testing.T) {
	table := fields.Table{
		"AuthorizationPolicy": fields.Enforced, "PeerAuthentication": fields.Enforced,
		"RequestAuthentication": fields.Enforced, "DestinationRule": fields.Enforced, "ServiceEntry": fields.Enforced,
		"WorkloadEntry": fields.Enforced,
		"Sidecar":       fields.Reported, "EnvoyFilter": fields.Reported, "WasmPlugin": fields.Reported,
		"TrafficExtension": fields.Reported,
		"Gateway":          fields.Irrelevant, "VirtualService": fields.Reported, "ProxyConfig": fields.Irrelevant,
		"WorkloadGroup": fields.Irrelevant, "Telemetry": fields.Irrelevant,
	}
	dir := pkitest.Must(exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "istio.io/api").Output())
	all := pkitest.Must(os.ReadFile(strings.TrimSpace(string(dir)) + "/kubernetes/customresourcedefinitions.gen.yaml"))
	var kinds []string
	for crd := range strings.SplitSeq(string(all), "\n---\n") {
		field := func(name string) string {
			return regexp.MustCompile(`(?m)^ {2,4}` + name + `: (.+)`).FindStringSubmatch(crd)[1]
		}
		k := Kind{Group: field("group"), Kind: field("kind"), Version: "v1"}
		kinds = append(kinds, k.Kind)
		watched := slices.ContainsFunc(Kinds, func(x Kind) bool {
			return x.Group == k.Group && x.Resource == field("plural") && strings.Contains(crd, " name: "+x.Version+"\n")
		})
		warned := Why(k.Document("a")) != ""
		finding := warned && k.Gap([]byte(toEgressGateway)) != ""
		if class := table[k.Kind]; warned == (class == fields.Enforced) || finding != (class == fields.Reported) ||
			watched != finding {
			t.Errorf("%s: warned %t, a finding %t, watched %t", k.Kind, warned, finding, watched)
		}
	}
	table.Check(t, kinds)
}

func TestTheChartCoversEachWatchedKind(t *testing.T) {
	for _, template := range []string{"rbac", "webhook"} {
		text := pkitest.Must(os.ReadFile("../../deploy/helm/chancery/templates/" + template + ".yaml"))
		for _, k := range Kinds {
			if !regexp.MustCompile(`\b` + k.Resource + `\b`).Match(text) {
				t.Errorf("%s.yaml lacks %s", template, k.Resource)
			}
		}
	}
}

func TestABackendTLSPolicyOfAGatewayControllerIsNoFinding(t *testing.T) {
	k := Kinds[slices.IndexFunc(Kinds, func(k Kind) bool { return k.Kind == backendTLS })]
	for ancestors, reported := range map[string]bool{
		``: true, `{"controllerName": "istio.io/mesh-controller"}`: true, `{"controllerName": "example.com/gateway"}`: false,
	} {
		if gap := k.Gap([]byte(`{"status": {"ancestors": [` + ancestors + `]}}`)); (gap != "") != reported {
			t.Errorf("%s gives %q", ancestors, gap)
		}
	}
}
