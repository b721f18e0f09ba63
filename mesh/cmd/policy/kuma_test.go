package policy

import (
	"os"
	"strings"
	"testing"
)

func TestKuma(t *testing.T) {
	data, err := os.ReadFile(samples + "/kuma.yaml")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	sample := string(data)
	both := write(t, dir, "both.yaml", sample)
	one := write(t, dir, "one.yaml", sample[:strings.LastIndex(sample, "---")])
	same := write(t, dir, "same.yaml", sample)
	typo := write(t, dir, "typo.yaml", strings.Replace(sample, "sources:", "source:", 1))
	twice := write(t, dir, "twice.yaml", sample+sample[strings.LastIndex(sample, "---"):])
	other := write(t, dir, "config.yaml", "{mode: off, mesh: other}")
	crds := manifest("kuma.io/v1alpha1", "ExternalService", "name: db",
		"spec: {tags: {kuma.io/service: db}, networking: {address: 'db.example:5432'}}") +
		manifest("apps/v1", "Deployment", cartMeta, cartTemplate) +
		manifest("v1", "Service", cartMeta, "spec: {selector: {app: cart}, ports: [{port: 80}]}")
	closed := write(t, dir, "closed.yaml", crds)
	open := write(t, dir, "open.yaml", crds+manifest("kuma.io/v1alpha1", "TrafficPermission", "name: p",
		"spec: {sources: [{match: {kuma.io/service: cart_shop_svc_80}}], destinations: [{match: {kuma.io/service: db}}]}"))
	from := func(name, labels, entries string) string {
		return write(t, dir, name+".yaml", crds+"\n---\n{type: MeshTrafficPermission, name: m, labels: {"+labels+"}, "+
			"spec: {from: [{targetRef: {kind: Mesh}, default: {action: Allow}}"+entries+"]}}\n")
	}
	dryRun := from("dry-run", "kuma.io/effect: shadow", "")
	byOwner := from("by-owner", "", ", {targetRef: {kind: MeshService, name: cart_shop_svc}, default: {action: Deny}}")
	nobody := from("nobody", "", ", {targetRef: {kind: MeshService, name: x_shop_svc}, default: {action: Deny}}")
	unsupported := write(t, dir, "unsupported.yaml",
		strings.Replace(crds, "5432'", "5432', tls: {enabled: true, caCert: {file: relative}}", 1))
	for _, c := range []struct {
		args []string
		want string
		code int
	}{
		{[]string{"check", one, "--strict"}, "4 policies, 0 workloads: 0 errors, 0 warnings", 0},
		{[]string{"check", both}, "backend-to-httpbin: warning reading: has no effect: " +
			"TrafficPermission web-to-httpbin decides", 0},
		{[]string{"check", one, "--kuma-config", other}, `is ignored: its mesh is "default", not "other"`, 0},
		{[]string{"check", typo}, `default/backend-to-httpbin: error: unknown field "source"`, 1},
		{[]string{"check", twice}, "duplicate, first defined at", 1},
		{[]string{"diff", one, both, "--exit-code"}, "default/backend loses access to ExternalService httpbin: " +
			"TrafficPermission web-to-httpbin (before: TrafficPermission backend-to-httpbin)\ndefault/web gains", 1},
		{[]string{"diff", both, same, "--exit-code"}, "external services: 0 changes of access among 2 workloads", 0},
		{[]string{"diff", open, closed, "-o", "json"}, `"result": "loses"`, 0},
		{[]string{"diff", closed, open}, "shop/cart gains access to ExternalService db", 0},
		{[]string{"check", dryRun}, "makes this policy a dry run", 0},
		{[]string{"diff", closed, dryRun}, "external services: 0 changes", 0},
		{[]string{"diff", closed, byOwner}, "external services: 0 changes", 0},
		{[]string{"check", nobody}, "x_shop_svc matches no client", 0},
		{[]string{"check", unsupported}, "the service is closed", 1},
		{[]string{"diff", one, typo}, `unknown field "source"`, 1},
	} {
		if out, code := outputAndCode(c.args...); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%v: exit code %d, want %d and %q:\n%s", c.args, code, c.code, c.want, out)
		}
	}
}
