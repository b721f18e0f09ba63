package policy

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/policy"
)

// runWithInput runs a policy command and returns its output, followed by its error.
func runWithInput(stdin, line string) (string, error) {
	var out bytes.Buffer
	cmd := Command("")
	cmd.SetArgs(strings.Fields(line))
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SilenceUsage = true
	cmd.SilenceErrors = true
	err := cmd.Execute()
	return fmt.Sprint(&out, err), err
}

func manifest(version, kind, metadata, rest string) string {
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {%s}, %s}\n", version, kind, metadata, rest)
}

func denyPolicy(metadata, spec string) string {
	return manifest("security.istio.io/v1", "AuthorizationPolicy", metadata, "spec: {action: DENY, "+spec+"}")
}

const (
	cartTemplate = "spec: {replicas: 2, template: {metadata: {labels: {app: cart}}, spec: {containers: [{ports: " +
		"[{name: web, containerPort: 80}], readinessProbe: {httpGet: {path: /ready, port: web}}}]}}}"
	explainCart = "explain -f - --from shop/web --to shop/cart:80"
	cartMeta    = "name: cart, namespace: shop"
)

func TestInput(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	cart := manifest("apps/v1", "Deployment", cartMeta, cartTemplate)
	set := manifest("apps/v1", "StatefulSet", cartMeta, cartTemplate)
	closed := denyPolicy("name: closed, namespace: shop", "rules: [{}]")
	noDelete := cart + denyPolicy("name: d, namespace: shop", "rules: [{to: [{operation: {methods: [DELETE]}}]}]")
	service := func(port string) string {
		return manifest("v1", "Service", cartMeta, "spec: {selector: {app: cart}, ports: [{"+port+"}]}")
	}
	onePod := denyPolicy("name: p, namespace: shop",
		"selector: {matchLabels: {statefulset.kubernetes.io/pod-name: cart-1}}, rules: [{}]")
	waypoint := manifest("v1", "Pod", "name: way, namespace: shop, labels: {gateway.networking.k8s.io/gateway-name: way, "+
		"gateway.istio.io/managed: istio.io-mesh-controller}", "spec: {}") +
		denyPolicy("name: w, namespace: shop", "targetRefs: [{kind: Service, name: cart}], rules: [{}]")
	shop := manifest("v1", "Namespace", "name: shop, labels: {istio.io/use-waypoint: way}", "spec: {}")
	server := manifest("policy.linkerd.io/v1beta3", "Server", "name: s, namespace: shop",
		"spec: {podSelector: {matchLabels: {app: cart}}, port: web}")
	other := denyPolicy("name: o, namespace: other", "rules: [{}]")
	denies := `assertions: [{to: "shop/cart:80", from: shop/web, want: deny}]`
	ownTest := func(rest string) string { return manifest("chancery.dev/v1", "PolicyTest", "name: t", rest+denies) }
	write(t, dir, "cart.yaml", cart+closed)
	write(t, dir, "set.yaml", set+other)
	write(t, dir, "k/kustomization.yaml", "{namespace: shop, resources: [p.yaml]}")
	write(t, dir, "k/p.yaml", denyPolicy("name: closed", "rules: [{}]"))
	write(t, dir, "k/test.yaml", ownTest("files: [.], ")+manifest("chancery.dev/v1", "Workload", cartMeta, "ports: []"))
	write(t, dir, "linkerd.yaml", "defaultPolicy: deny")
	write(t, dir, "server.yaml", "policy: {defaultNamespace: shop}")
	const entry = `{"method":"GET","path":"/","response_code":200,"upstream_host":"10.0.0.1:80"}` + "\n"
	write(t, dir, "ok.log", "\ufeff"+entry)
	write(t, dir, "mixed.log", entry+"\n"+`{"level":"info","msg":"started"}`)
	write(t, dir, "method.log", strings.Replace(entry, "GET", " GET", 1))
	simulate := "simulate -f - --for shop/cart --access-log "
	for name, c := range map[string]struct {
		stdin, line, want string
		fails             bool
	}{
		"check":              {closed + "---\na: 1", "check -", "<stdin>:4: error: kind is missing", true},
		"compile":            {cart + closed, "compile -f - --for shop/cart:80", "DENY", false},
		"diff shares stdin":  {cart, "diff k set.yaml -f - --exit-code", "differs", true},
		"test":               {cart + closed + ownTest(""), "test -", "1 passed", false},
		"stdin twice":        {cart + closed, simulate + "-", "cannot hold both", true},
		"kustomize":          {"", explainCart + " -f k", "^denied", false},
		"kustomize test":     {"", "test k", "1 passed", false},
		"absolute path":      {ownTest("files: [" + dir + "/cart.yaml], "), "test -", "1 passed", false},
		"default namespace":  {cart, explainCart + " -f k/p.yaml --default-namespace shop", "^denied", false},
		"config's namespace": {cart, "diff set.yaml k/p.yaml -f - -c server.yaml --exit-code", "differs", true},

		"mistyped kind":    {manifest("chancery.dev/v1", "Policytest", "", denies), "test k -", "unknown kind", true},
		"mistyped group":   {manifest("chancery.io/v1", "PolicyTest", "", denies), "test k -", "apiVersion is", true},
		"mistyped version": {manifest("v1", "Workload", cartMeta, "ports: []"), "check k -", "apiVersion is", true},
		"foreign Workload": {manifest("kueue.x-k8s.io/v1", "Workload", cartMeta, "a: b"), "check k -", "0 errors", false},
		"mistyped policy":  {manifest("security.istio.oi/v1", "Authorizationpolicy", "", "a: b"), "check k -", "resembles", false},
		"unknown workload": {manifest("app/v1", "Deployment", cartMeta, cartTemplate), "check k -", "has containers", false},

		"no Service":       {noDelete, explainCart, "^allowed", false},
		"appProtocol":      {noDelete + service("name: http, appProtocol: TCP, port: 80"), explainCart, "^denied", false},
		"named targetPort": {noDelete + service("name: redis-a, port: 1, targetPort: web"), explainCart, "^denied", false},
		"server first":     {noDelete + service("port: 3306, targetPort: 80"), explainCart, "^denied", false},
		"other port":       {noDelete + service("name: tcp, port: 80, targetPort: 81"), explainCart, "^allowed", false},

		"selected pod":    {set + onePod, "explain -f - --from a/b --to shop/cart-1:80", "^denied", false},
		"other pod":       {set + onePod, "explain -f - --from a/b --to shop/cart-0:80", "^allowed", false},
		"pods differ":     {set + onePod, explainCart, "ambiguous", true},
		"diff of one pod": {onePod, "diff set.yaml -", "shop/cart-1:80", false},
		"waypoint":        {waypoint + shop + service("port: 80"), "check -", "0 errors, 0 warnings", false},
		"waypoint opt-out": {waypoint + shop + manifest("v1", "Service", "name: menu, namespace: shop", "spec: {}") +
			manifest("v1", "Service", cartMeta+", labels: {istio.io/use-waypoint: none}", "spec: {}"), "check -", "unattached", false},

		"Server":         {cart + server, explainCart, "^denied", false},
		"probe":          {cart + server, explainCart + " --path /ready --source-ip 10.0.0.1", "^allowed", false},
		"linkerd config": {cart + other, explainCart + " --linkerd-config linkerd.yaml", "^denied", false},
		"linkerd key":    {cart + other + ownTest("linkerd: {defaultPolicy: deny}, "), "test -", "1 passed", false},
		"Workload's port name": {server + manifest("chancery.dev/v1", "Workload", cartMeta+", labels: {app: cart}",
			"ports: [{port: 80, name: web, probes: [/ready]}]"), explainCart, "^denied", false},

		"bad method":   {cart + closed, simulate + "method.log", "has spaces", true},
		"log with BOM": {cart + closed, simulate + "ok.log", "1 newly denied", false},
		"foreign line": {cart + closed, simulate + "mixed.log", "line 3: not an access log entry", true},
		"partial log":  {cart + closed, simulate + "mixed.log --allow-incomplete", "1 not parsed", false},
		"undetermined": {cart + denyPolicy(cartMeta, "rules: [{when: [{key: destination.ip, values: [10.0.0.1]}]}]"),
			simulate + "ok.log --exit-code", "may differ", true},
	} {
		got, err := runWithInput(c.stdin, c.line)
		if !strings.Contains("^"+got, c.want) || (err != nil) != c.fails {
			t.Errorf("%s: want %q and failure %t, got:\n%.700s", name, c.want, c.fails, got)
		}
	}
}

// TestExport checks that a server's objects get its default namespace, and that its source errors are shown.
func TestExport(t *testing.T) {
	object := []byte(`{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"name":"a"}}`)
	w := &Input{settings: meshSettings{DefaultNamespace: "flag"}}
	err := w.addExport(&export{ExportPoliciesResponse: &chanceryv1.ExportPoliciesResponse{
		Objects: [][]byte{object, object}, DefaultNamespace: "dev", SourceErrors: []string{"a.yaml: unreadable"},
	}})
	want := policy.Ref{Kind: "AuthorizationPolicy", Namespace: "dev", Name: "a"}
	if err != nil || len(w.policies.objects) != 1 || w.policies.objects[0].Ref != want {
		t.Errorf("got %+v, %v", w.policies.objects, err)
	}
	if len(w.remarks.notes) != 2 || !strings.Contains(w.remarks.notes[1], "a.yaml: unreadable") {
		t.Errorf("notes: %q", w.remarks.notes)
	}
}
