package policy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCheckReadsRealRepositories(t *testing.T) {
	deny := denyPolicy("name: b", "rules: [{}]")
	networking := func(kind, spec string) string {
		return manifest("networking.istio.io/v1alpha3", kind, "name: a", "spec: {exportTo: [.], "+spec+"}")
	}
	rule := networking("DestinationRule", "host: a.test, trafficPolicy: {tls: {mode: SIMPLE}}")
	const remote = "resources: [b.yaml, 'https://user:secret@git.test/base']\n"
	for _, c := range []struct {
		files        map[string]string
		want, totals string
	}{
		{map[string]string{
			"renovate.json": "{ // comment\n\"extends\": [] }", "tasks.yaml": "- name: a", "c/values.yaml": "image: {tag: 1}",
			"c/Chart.yaml": "{apiVersion: v2, type: application}", "c/templates/a.yaml": "kind: Service\n{{- end }}",
		}, "values.yaml is skipped", "1 policy, 0 workloads: 0 errors, 0 warnings"},
		{map[string]string{"b.yaml": "spec: {action: DENY}"}, "kind is missing", "1 error"},
		{map[string]string{"b.yaml": deny + "{{- end }}"}, "b.yaml", "1 error"},
		{map[string]string{
			"kustomization.yaml": "resources: [a.yaml]", "n/kustomization.yaml": "resources: [b.yaml]", "n/b.yaml": deny,
		}, "n is built by itself", "2 policies"},
		{map[string]string{"kustomization.yaml": "resources: [a.yaml]", "b.yaml": deny}, "b.yaml is skipped", "1 warning"},
		{map[string]string{"n/kustomization.yaml": remote, "n/b.yaml": deny},
			"git.test/base is remote", "2 policies, 0 workloads: 0 errors, 1 warning"},
		{map[string]string{
			"n/kustomization.yaml": remote + "patches: [{path: p.yaml}]", "n/b.yaml": deny,
			"n/p.yaml": manifest("apps/v1", "Deployment", "name: far", "spec: {replicas: 2}") +
				strings.Replace(deny, "DENY", "DENNY", 1),
		}, "patches for missing objects", "2 policies, 0 workloads: 1 error"},
		{map[string]string{
			"n/b.yaml": manifest("apiextensions.k8s.io/v1", "CustomResourceDefinition", "name: a",
				"spec: {versions: [{schema: {openAPIV3Schema: {type: object}}}]}"),
			"n/kustomization.yaml": "{resources: [b.yaml], patches: [{target: {kind: CustomResourceDefinition}, " +
				"patch: '[{op: remove, path: /spec/versions/0/schema/openAPIV3Schema/type}]'}]}",
		}, "1 other object", "0 errors, 0 warnings"},
		{map[string]string{"b.yaml": rule}, "they refuse plain HTTP", "1 warning"},
		{map[string]string{"b.yaml": rule + networking("ServiceEntry", "hosts: [a.test], ports: [{name: http, number: 80}]")},
			"1 other object", "0 errors, 0 warnings"},
		{map[string]string{"b.yaml": manifest("apps/v1", "Deployment", "name: a, namespace: other", `spec: {template: {
  metadata: {labels: {chancery.dev/trusted-proxies: "0"}, annotations: {chancery.dev/key-type: RSA, chancery.dev/svid-ttl: x,
    chancery.dev/keys-in-memory: "true"}}, spec: {containers: [{name: a}]}}}`)}, "is a gateway", "0 errors, 2 warnings"},
	} {
		dir := t.TempDir()
		write(t, dir, "a.yaml", denyPolicy("name: a, namespace: other", "rules: [{}]"))
		for name, text := range c.files {
			write(t, dir, name, text)
		}
		out, _ := outputAndCode("check", dir)
		if !strings.Contains(out, c.want) || !strings.Contains(out, c.totals) || strings.Contains(out, "secret") {
			t.Errorf("want %q and %q:\n%s", c.want, c.totals, out)
		}
	}
}

// The objects of a page are checked together. A page need not show their workloads.
func TestEveryPolicyOfTheManualPassesTheStrictCheck(t *testing.T) {
	blocks := regexp.MustCompile("(?ms)(?:^```yaml|<<'?EOF'?[^\n]*)\n(.*?)^(?:```|EOF)")
	isPolicy := regexp.MustCompile(`(?m)^apiVersion: \S*(istio|linkerd|kuma)\.io/`)
	checked := 0
	for _, page := range append(pkitest.Must(filepath.Glob("../../../docs/*/*.md")), "../../../README.md") {
		objects := ""
		for _, m := range blocks.FindAllStringSubmatch(string(pkitest.Must(os.ReadFile(page))), -1) {
			if isPolicy.MatchString(m[1]) || strings.HasPrefix(m[1], "apiVersion: apps/") {
				objects += "---\n" + m[1]
			}
		}
		if !isPolicy.MatchString(objects) {
			continue
		}
		checked++
		file := write(t, t.TempDir(), "page.yaml", objects)
		out, code := outputAndCode("check", "--strict", "--allow-empty", "--ignore", "unattached", file)
		if code != 0 {
			t.Errorf("%s:\n%s", page, out)
		}
	}
	if checked < 7 {
		t.Errorf("only %d pages have policies", checked)
	}
}
