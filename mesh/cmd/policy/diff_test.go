package policy

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/cli"
)

// outputAndCode runs a policy command, and returns its output with its error, and its exit code.
func outputAndCode(args ...string) (string, int) {
	var out bytes.Buffer
	cmd := Command("")
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SilenceUsage = true
	err := cmd.Execute()
	if exit, ok := errors.AsType[*cli.ExitError](err); ok {
		return out.String(), exit.Code
	} else if err != nil {
		return out.String(), 1
	}
	return out.String(), 0
}

func TestDiffOfManyPolicies(t *testing.T) {
	var b strings.Builder
	b.WriteString("{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: door, namespace: edge}}\n")
	for i := range 1100 {
		fmt.Fprintf(&b, "---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: p%d, "+
			"namespace: edge}, spec: {rules: [{to: [{operation: {methods: [GET, PUT], paths: [/a%[1]d/*]}}]}]}}\n", i)
	}
	dir := t.TempDir()
	before := write(t, dir, "old.yaml", b.String())
	after := write(t, dir, "new.yaml", strings.Replace(b.String(), "/a999/", "/b999/", 1))
	for _, c := range []struct {
		flag, want string
		code       int
	}{
		{"--output=text", "PUT /b999/x", 0},
		{"--exit-code", "GET /a999/x", 1},
		{"--max-steps=100", "INCOMPLETE: the search for edge/door", 1},
		{"--max-steps=0", "at least 1", 1},
	} {
		if out, code := outputAndCode("diff", before, after, c.flag); code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s: exit %d, want %d and %q in\n%s", c.flag, code, c.code, c.want, out)
		}
	}
}

func TestDiffOfEditedWorkload(t *testing.T) {
	const manifests = `{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: p, namespace: shop},
  spec: {selector: {matchLabels: {tier: closed}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: cart, namespace: shop, %s},
  spec: {containers: [{name: app, ports: [{containerPort: 80}]}]}}
`
	dir := t.TempDir()
	before := write(t, dir, "old.yaml", fmt.Sprintf(manifests, ""))
	for metadata, want := range map[string]string{
		"labels: {tier: closed}": "shop/cart:80 from plaintext: allow -> deny",
		"annotations: {config.linkerd.io/default-inbound-policy: deny}": "srv_name=deny",
		"labels: {tier: open}": "apply to 1 workload\n",
	} {
		out, _ := outputAndCode("diff", before, write(t, dir, "new.yaml", fmt.Sprintf(manifests, metadata)))
		if !strings.Contains(out, want) {
			t.Errorf("%s: no %q in\n%s", metadata, want, out)
		}
	}
}

func TestDiffOfEachServiceOfAWaypoint(t *testing.T) {
	const listed = "{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: wp, namespace: shop}, gateway: " +
		"{name: wp, waypoint: true, services: [{kind: Service, name: a}, {kind: Service, name: b}, {kind: Service, name: c}]}}\n"
	const labeled = "{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: wp, namespace: shop, labels: " +
		"{gateway.networking.k8s.io/gateway-name: wp, gateway.istio.io/managed: istio.io-mesh-controller}}}\n"
	allow := func(name, target, path string) string {
		return fmt.Sprintf("---\n{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: %s, "+
			"namespace: shop}, spec: {targetRefs: [{%s}], rules: [{to: [{operation: {paths: ['%s']}}]}]}}\n", name, target, path)
	}
	const a, b = "kind: Service, name: a", "kind: Service, name: b"
	const gateway = "group: gateway.networking.k8s.io, kind: Gateway, name: wp"
	open := allow("open", a, "*")
	for _, c := range []struct{ workload, before, after, want string }{
		{listed, open + allow("p", b, "/x"), open + allow("p", b, "/y"), "shop/b"},
		{listed, allow("p", a, "/x"), allow("p", b, "/x"), "shop/a shop/b"},
		{listed, open, open + allow("p", gateway, "/x"), "shop/b shop/c"},
		{labeled, open, open + allow("p", gateway, "/x"), "shop/chancery-probe"},
	} {
		dir := t.TempDir()
		out, _ := outputAndCode("diff", write(t, dir, "old.yaml", c.before), write(t, dir, "new.yaml", c.after),
			"-f", write(t, dir, "workload.yaml", c.workload), "-o", "json")
		var r diffJSON
		if err := json.Unmarshal([]byte(out), &r); err != nil {
			t.Fatal(err, out)
		}
		var services []string
		for _, change := range r.Changes {
			services = append(services, change.Service)
		}
		if got := strings.Join(slices.Compact(services), " "); got != c.want || r.Workloads != 1 || r.Unchanged != 0 {
			t.Errorf("changes for %q, want %q, from\n%sto\n%s", got, c.want, c.before, c.after)
		}
	}
}
