package policy

import (
	"bytes"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

func TestCheckNamesWhatIsNotEnforced(t *testing.T) {
	object := func(version, kind string) string { return manifest(version, kind, "name: x", "spec: {}") }
	route := func(kind, parent string) string {
		return manifest("gateway.networking.k8s.io/v1", kind, "name: x", "spec: {parentRefs: [{name: a"+parent+"}]}")
	}
	const implement = " x is not enforced: Chancery does not implement"
	dir := t.TempDir()
	base := write(t, dir, "base.yaml", denyPolicy("name: p", "rules: [{}]")+
		manifest("apps/v1", "Deployment", cartMeta, cartTemplate))
	for text, want := range map[string]string{
		object("policy.linkerd.io/v1alpha1", "EgressNetwork"):            "EgressNetwork" + implement,
		object("policy.linkerd.io/v1alpha1", "HTTPLocalRateLimitPolicy"): "not rate limited",
		object("linkerd.io/v1alpha2", "ServiceProfile"):                  "ServiceProfile" + implement,
		object("kuma.io/v1alpha1", "MeshExternalService"):                "use an ExternalService",
		object("kuma.io/v1alpha1", "MeshHTTPRoute"):                      "MeshHTTPRoute" + implement,
		object("extensions.istio.io/v1", "NewKind"):                      "NewKind" + implement,
		object("gateway.networking.k8s.io/v1", "BackendTLSPolicy"):       "use a DestinationRule",
		"--- {type: Mesh, name: x}\n":                                    "Mesh" + implement,
		route("HTTPRoute", ", kind: Service"):                            "HTTPRoute x is not enforced: only",
		route("TCPRoute", ", kind: Server"):                              "TCPRoute x is not enforced: only",

		object("kuma.io/v1alpha1", "MeshTrafficPermissions"): "resembles the kind MeshTrafficPermission",
		object("networking.istio.io/v1", "DestinationRules"): "resembles the kind DestinationRule",
		object("networking.istio.oi/v1", "DestinationRule"):  "resembles the kind DestinationRule",
		object("istio.io/v1", "ServiceEntry"):                "resembles the kind ServiceEntry",

		route("HTTPRoute", ""): "",
		object("gateway.networking.k8s.io/v1", "ReferenceGrant"):                     "",
		object("v1", "ConfigMap") + object("v1", "Secret") + object("v1", "Service"): "",
		object("networking.k8s.io/v1", "NetworkPolicy"):                              "",
		object("keda.sh/v1alpha1", "TriggerAuthentication"):                          "",
		object("dbformysql.azure.com/v1", "Server"):                                  "",
	} {
		file := write(t, dir, "a.yaml", denyPolicy("name: p", "rules: [{}]")+text)
		out, code := outputAndCode("check", "--strict", file)
		if !strings.Contains(out, want) || code != min(len(want), 1) {
			t.Errorf("%s: exit code %d, want %q:\n%s", text, code, want, out)
		}
		for _, args := range [][]string{
			{"check", file}, {"check", file, "--strict", "--ignore", "ignored"}, {"diff", file, base},
		} {
			if out, code := outputAndCode(args...); code != 0 {
				t.Errorf("%s: %v: exit code %d:\n%s", text, args, code, out)
			}
		}
	}
}

// test/admission has the warning under a server with mesh.enforceRegistryOnly false.
func TestCheckTakesRegistryOnlyAsEnforced(t *testing.T) {
	const mode = "outboundTrafficPolicy: {mode: REGISTRY_ONLY}"
	dir := t.TempDir()
	file := write(t, dir, "a.yaml", manifest("networking.istio.io/v1", "Sidecar", "name: s", "spec: {"+mode+"}"))
	out, _ := outputAndCode("check", "--allow-empty", file, "--mesh-config", write(t, dir, "mesh", mode))
	if !strings.Contains(out, " 0 warnings") {
		t.Error(out)
	}
}

// Without a server, the check cannot know mesh.egressNamespaces, so it only notes what the default would leave closed.
func TestCheckNamesAnEntryThatAnAdminHasClosed(t *testing.T) {
	const istio, mode = "networking.istio.io/v1", "outboundTrafficPolicy: {mode: REGISTRY_ONLY}"
	dir := t.TempDir()
	sidecar := func(namespace string) string {
		return write(t, dir, namespace+".yaml", manifest(istio, "Sidecar", "name: s, namespace: "+namespace, "spec: {"+mode+"}"))
	}
	entry := write(t, dir, "entry.yaml", manifest(istio, "ServiceEntry", "name: e, namespace: shop",
		"spec: {hosts: [a.test], exportTo: [.], ports: [{name: http, number: 80}]}"))
	const closed = "ServiceEntry shop/e: with the default config, mesh.egressNamespaces does not list the namespace shop, and "
	for closer, want := range map[string]string{
		"--allow-empty": "", sidecar("shop"): "", sidecar("istio-system"): closed + "Sidecar istio-system/s has REGISTRY_ONLY",
		"--mesh-config=" + write(t, dir, "mesh", mode): closed + "the mesh config has REGISTRY_ONLY",
	} {
		out, code := outputAndCode("check", "--strict", entry, closer)
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, "egressNamespaces") != (want != "") {
			t.Errorf("with %s: exit code %d, want 0 and %q:\n%s", closer, code, want, out)
		}
	}
}

func TestCheckWarnsOfATokenThatZtunnelCannotRequire(t *testing.T) {
	for spec, warns := range map[string]bool{
		"jwtRules: [{issuer: a, jwksUri: 'https://a.test', presence: REQUIRED}]": true,
		"jwtRules: [{issuer: a, jwksUri: 'https://a.test'}]":                     false,
		"jwtRules: [{issuer: a, jwksUri: 'https://a.test', presence: REQUIRED}], " +
			"targetRefs: [{kind: Service, name: cart}]": false,
	} {
		file := write(t, t.TempDir(), "a.yaml", manifest("security.istio.io/v1", "RequestAuthentication", "name: r", "spec: {"+spec+"}"))
		with, _ := outputAndCode("check", "--ztunnel", file)
		without, _ := outputAndCode("check", file)
		if strings.Contains(with, "spec.jwtRules[0].presence: warning ignored: where ztunnel") != warns ||
			strings.Contains(without, "ztunnel") || !strings.Contains(with, " 0 errors") {
			t.Errorf("%s:\n%s\nwithout --ztunnel:\n%s", spec, with, without)
		}
	}
}

func TestExplainOmitsAnEmptyPrefix(t *testing.T) {
	file := write(t, t.TempDir(), "a.yaml", workload+"---\n"+manifest("security.istio.io/v1", "RequestAuthentication",
		"name: r, namespace: shop", "spec: {jwtRules: [{issuer: a, jwksUri: 'https://a.test', presence: REQUIRED, "+
			"fromHeaders: [{name: X-Token}, {name: x-other, prefix: 'T '}]}]}"))
	out, _ := outputAndCode("explain", "--plaintext", "--to", "shop/cart:80", "-f", file)
	if !strings.Contains(out, `header x-token or header x-other "T "`) {
		t.Error(out)
	}
}

func TestCheckValidatesRegistryObjects(t *testing.T) {
	const istio = "networking.istio.io/v1"
	rule := manifest(istio, "DestinationRule", "name: r", "spec: {host: a, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}")
	dir := t.TempDir()
	for _, c := range []struct {
		text, want string
		code       int
	}{
		{rule, "1 policy, 0 workloads: 0 errors, 0 warnings\n", 0},
		{strings.Replace(rule, "tls:", "tsl:", 1), "tsl", 1},
		{strings.Replace(rule, "ISTIO_MUTUAL", "MUTUAL", 1), "spec.trafficPolicy.tls", 1},
		{strings.Replace(rule, "DestinationRule", "Destinationrule", 1), "should be DestinationRule", 1},
		{strings.Replace(rule, "name: r", "", 1), "metadata.name", 1},
		{"kind: Service\nspec:\n\u00a0\u00a0ports: []\n", "before the key ports: found a no-break space", 1},
		{rule + manifest("v1", "ConfigMap", "name: c", "data: {a: \"\u00a0b\", c: d}"), "0 errors, 0 warnings", 0},
		{rule + rule, "duplicate, first defined at", 1},
		{manifest(istio, "ServiceEntry", "name: e, labels: {a: [b]}", "spec: {hosts: [a]}"), "default/e", 1},
		{rule + manifest(istio, "Workloadentry", "name: e", "spec: {}"), "should be WorkloadEntry", 1},
		{manifest("v1alpha1", "MeshTrafficPermission", "name: p", "spec: {}"), "should be MeshTrafficPermission", 1},
		{"{type: trafficpermission, name: p}", "should be TrafficPermission", 1},
	} {
		out, code := outputAndCode("check", "--strict", write(t, dir, "a.yaml", c.text))
		if code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", c.text, code, c.code, c.want, out)
		}
	}
}

func TestCheckNamesFieldsThatAreNotEnforced(t *testing.T) {
	o := &registry.Object{
		Key: registry.Key{Kind: destinationrule.Kind}, Warnings: []policy.Problem{{Field: "spec.a", Message: "no effect"}},
		Value: new(destinationrule.Spec),
	}
	var r report
	r.checkRegistry(&Input{registry: registryObjects{objects: []*registry.Object{o}}})
	var out bytes.Buffer
	if err := r.finish(&out, "text", true); err == nil || !strings.Contains(out.String(), "spec.a: warning reading") {
		t.Errorf("got %v:\n%s", err, &out)
	}
}

func TestCheckListsWhatEntriesOpen(t *testing.T) {
	entry := func(name, spec string) string {
		return manifest("networking.istio.io/v1", "ServiceEntry", "name: "+name, `spec: {exportTo: ["."], `+spec+"}")
	}
	out, code := outputAndCode("check", "--strict", write(t, t.TempDir(), "a.yaml",
		entry("a", `hosts: ["*.example.com"], ports: [{name: tls, number: 443}]`)+
			entry("b", "hosts: [db.example.org], resolution: DNS, ports: [{name: tcp, number: 5432}]")+
			entry("c", "hosts: [c.example.org], addresses: [198.18.0.0/15], ports: [{name: tcp, number: 22}]")+
			manifest("v1", "Service", "name: d", "spec: {type: ExternalName, externalName: d.example.com}")))
	for _, want := range []string{"443 of *.example.com", "5432 of db.example.org", "22 of 198.18.0.0/15", "Service default/d"} {
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, ": : ") {
			t.Errorf("exit code %d, want 0 and %q:\n%s", code, want, out)
		}
	}
}

func TestCheckLeavesAServicesRulesToItsWaypoint(t *testing.T) {
	out, code := outputAndCode("check", "--strict", "--ztunnel", write(t, t.TempDir(), "a.yaml",
		manifest("v1", "Pod", "name: w, labels: {gateway.networking.k8s.io/gateway-name: w, "+
			"gateway.istio.io/managed: istio.io-mesh-controller}", "spec: {containers: [{name: a, ports: [{containerPort: 15008}]}]}")+
			manifest("v1", "Service", "name: cart, labels: {istio.io/use-waypoint: w}", "spec: {ports: [{port: 80}]}")+
			manifest("security.istio.io/v1", "AuthorizationPolicy", "name: a", `spec: {targetRefs: [{kind: Service, name: cart}],
  rules: [{from: [{source: {namespaces: [a]}}], to: [{operation: {methods: [GET], ports: ["80"]}}]}]}`)))
	if code != 0 {
		t.Errorf("exit code %d:\n%s", code, out)
	}
}

func TestCheckAcceptsAFileWithOnlyVirtualServices(t *testing.T) {
	file := write(t, t.TempDir(), "a.yaml", manifest("networking.istio.io/v1", "VirtualService", "name: x", "spec: {}"))
	out, code := outputAndCode("check", file)
	if code != 0 || !strings.Contains(out, "VirtualService x is not enforced") ||
		!strings.Contains(out, "0 errors, 1 warning") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
	if out, code := outputAndCode("check", "--strict", file); code != 1 {
		t.Errorf("with --strict: exit code %d:\n%s", code, out)
	}
	out, code = outputAndCode("explain", "--plaintext", "--to", "a/b:80", "-f", file)
	if code == 0 || !strings.Contains(out, "no policy found") {
		t.Errorf("explain: exit code %d:\n%s", code, out)
	}
}
