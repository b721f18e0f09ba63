package lint

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/workloads"
)

// workloadsHere returns one HTTP workload and one TCP workload.
func workloadsHere() []*workloads.Workload {
	w := func(name string, ports ...workloads.Port) *workloads.Workload {
		return &workloads.Workload{Workload: policy.Workload{Namespace: "shop", Name: name, ServiceAccount: name, Labels: map[string]string{"app": name}}, Ports: ports}
	}
	return []*workloads.Workload{w("web", workloads.Port{Number: 80, Protocol: "http"}), w("db", workloads.Port{Number: 5432, Protocol: "tcp"})}
}

func run(t *testing.T, text string, mesh policy.Mesh, all []*workloads.Workload, ztunnel bool) []Finding {
	t.Helper()
	var objects []policy.Object
	for document := range strings.SplitSeq(strings.TrimPrefix(text, "---\n"), "---\n") {
		data, err := yaml.YAMLToJSON([]byte(document))
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(document, linkerd.Group) {
			objects = append(objects, linkerd.Defaults().Parse(data, "f", "shop"))
			continue
		}
		some, _, err := istio.Options{}.ParseYAML([]byte(document), "f")
		if err != nil {
			t.Fatal(err)
		}
		objects = append(objects, some...)
	}
	for _, o := range objects {
		if len(o.Errors) > 0 {
			t.Fatalf("%s: %v", o.Ref, o.Errors)
		}
	}
	if mesh.TrustDomains == nil {
		mesh.TrustDomains = []string{"td"}
	}
	mesh.RootNamespace = "istio-system"
	mesh.Paths = policy.PathBase
	in := Input{Mesh: mesh, Objects: objects, Workloads: all, Ztunnel: ztunnel}
	var plain []policy.Workload
	for _, w := range all {
		plain = append(plain, w.Workload)
	}
	fixed := attach.NewFixed(linkerd.NewResolver(linkerd.Defaults()), mesh, objects)
	of := plain
	sets := collect.Map(of, fixed.Set)
	statuses := fixed.Statuses(of)
	in.Statuses = statuses
	for _, s := range sets {
		e, err := policy.NewEffective(s)
		if err != nil {
			t.Fatal(err)
		}
		in.Effectives = append(in.Effectives, e)
	}
	return Run(in)
}

// doc returns a policy document that selects app=target, or the whole namespace if target is empty.
func doc(kind, name, target, spec string) string {
	if target != "" {
		target = fmt.Sprintf("selector: {matchLabels: {app: %s}}, ", target)
	}
	return fmt.Sprintf("---\n{apiVersion: security.istio.io/v1, kind: %s, metadata: {name: %s, namespace: shop}, spec: {%s%s}}\n", kind, name, target, spec)
}

func authz(name, target, spec string) string { return doc("AuthorizationPolicy", name, target, spec) }

// cases has, for each lint, policies that it must report and similar ones that it must not.
var cases = []struct {
	id, text string
	want     string // substring of "OBJECT FIELD MESSAGE"; empty if no finding is expected
}{
	{Shadowed, authz("a", "", `rules: [{}]`) + authz("b", "web", `rules: [{to: [{operation: {methods: [GET]}}]}]`), "b spec.rules[0] it has no effect: rule 0 of AuthorizationPolicy shop/a matches everything"},
	{Shadowed, authz("a", "web", `rules: [{}]`) + authz("b", "", `rules: [{to: [{operation: {methods: [GET]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a*"]}}]}, {to: [{operation: {paths: ["/abc", "/abd*"]}}]}]`), "a spec.rules[1] it has no effect: rule 0 matches"},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a*"]}}]}, {to: [{operation: {paths: ["/abc", "/b"]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}, {from: [{source: {ipBlocks: ["10.1.0.0/16"]}}]}]`), "a spec.rules[1]"},
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {ipBlocks: ["10.1.0.0/16"]}}]}, {from: [{source: {ipBlocks: ["10.0.0.0/8"]}}]}]`), "a spec.rules[0] it has no effect: rule 1"},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {notPaths: ["/a"]}}]}, {to: [{operation: {notPaths: ["/a*"]}}]}]`), "a spec.rules[1] it has no effect: rule 0"},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {notPaths: ["/a*"]}}]}, {to: [{operation: {notPaths: ["/a"], methods: [GET]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {methods: [GET]}}]}]`) + authz("b", "web", `rules: [{to: [{operation: {methods: [GET]}}]}]`), "b spec.rules[0]"},
	{Shadowed, authz("a", "web", `rules: [{}]`) + authz("b", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]`), ""},
	{AllowDenied, authz("a", "", `action: DENY, rules: [{from: [{source: {namespaces: ["x"]}}]}]`) + authz("b", "web", `rules: [{from: [{source: {namespaces: ["x"]}}], to: [{operation: {methods: [GET]}}]}]`), "b spec.rules[0] it allows nothing: rule 0 of AuthorizationPolicy shop/a denies"},
	{AllowDenied, authz("a", "", `action: DENY, rules: [{from: [{source: {namespaces: ["x"]}}]}]`) + authz("b", "web", `rules: [{from: [{source: {namespaces: ["x", "y"]}}]}]`), ""},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["spiffe://td/ns/a/sa/b"]}}]}]`), `spec.rules[0].from[0].source.principals nothing matches "spiffe://td/ns/a/sa/b": principals are written without spiffe://`},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["td/ns/*/sa/b"]}}]}]`), `* is a wildcard only at the start or end`},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["other/ns/a/sa/b"]}}]}]`), `other is not the local trust domain (td), an alias`},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["friend/ns/a/sa/b", "td/ns/a/sa/b", "cluster.local/ns/a/sa/b", "td/ns/a/*", "*"]}}]}]`), ""},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["td/a/b", "td/Billing", "td/shop/*"]}}]}]`), ""},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {principals: ["cluster.local/billing"]}}]}]`), "write td"},
	{formerDomain, authz("a", "web", `rules: [{from: [{source: {notPrincipals: ["first/ns/a/*"]}}]}]`),
		`"first/ns/a/*" also matches spiffe://td/ns/a/*`},
	{formerDomain, authz("a", "web", `rules: [{from: [{source: {principals: [first/ns/a/sa/b, first/x, td/x, old/y]}}]}]`), ""},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {trustDomains: ["other"]}}]}]`), "other is not the local trust domain"},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {notNamespaces: ["Shop"]}}]}]`), `nothing is excluded by "Shop"`},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://a.example*"]}}]}]`), `nothing matches "https://a.example*": issuer and subject are compared separately`},
	{NeverMatches, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://a.example/*", "https://a.example/ann", "*/ann", "*"]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://a.example*"]}}]}, {from: [{source: {requestPrincipals: ["https://a.example/ann"]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://a.example/*"]}}]}, {from: [{source: {requestPrincipals: ["https://a.example/ann"]}}]}]`), "a spec.rules[1] it has no effect: rule 0"},
	// "old" is an alias of td, so it matches both.
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {trustDomains: ["*ld"]}}]}, {from: [{source: {trustDomains: ["old"]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{from: [{source: {trustDomains: ["old", "td"]}}]}, {from: [{source: {trustDomains: ["old"]}}]}]`), "a spec.rules[1] it has no effect: rule 0"},
	// On TCP, an ALLOW rule with an HTTP field in any alternative is dropped, so the second rule still has an effect.
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a"]}}, {operation: {ports: ["80"]}}]}, {to: [{operation: {ports: ["80"]}}]}]`), ""},
	{Shadowed, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a"]}}, {operation: {ports: ["80"]}}]}, {to: [{operation: {ports: ["80"], methods: [GET]}}]}]`), "a spec.rules[1] it has no effect: rule 0"},
	{NeverMatches, authz("a", "web", `rules: [{to: [{operation: {methods: ["get"]}}]}]`), "methods are upper case"},
	{NeverMatches, authz("a", "web", `rules: [{to: [{operation: {paths: ["orders"]}}]}]`), "a request path starts with /"},
	{NeverMatches, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a?b=c"]}}]}]`), "the query string is not part"},
	{NeverMatches, authz("a", "web", `rules: [{to: [{operation: {paths: ["/a/{*}/b", "*/c", "/d*"], methods: [GET]}}]}]`), ""},
	{PlaintextAdmitted, authz("a", "web", `rules: [{from: [{source: {notPrincipals: ["td/ns/a/sa/b"]}}]}]`), "spec.rules[0].from[0].source.notPrincipals an exclusion alone also matches peers without an identity, and so admits plaintext on shop/web:80"},
	{PlaintextAdmitted, authz("a", "web", `rules: [{from: [{source: {notPrincipals: ["td/ns/a/sa/b"]}}]}]`) + doc("PeerAuthentication", "p", "", "mtls: {mode: STRICT}"), ""},
	{PlaintextAdmitted, authz("a", "web", `rules: [{from: [{source: {principals: ["*"], notNamespaces: ["x"]}}]}]`), ""},
	{PlaintextEvades, authz("a", "web", `action: DENY, rules: [{from: [{source: {namespaces: ["x"]}}]}]`), "a plaintext caller has no identity and is not denied on shop/web:80, which accepts plaintext (PERMISSIVE)"},
	{PlaintextEvades, authz("a", "web", `action: DENY, rules: [{from: [{source: {namespaces: ["x"]}}]}]`) + doc("PeerAuthentication", "p", "", "mtls: {mode: STRICT}"), ""},
	{PlaintextEvades, authz("a", "web", `action: DENY, rules: [{from: [{source: {notNamespaces: ["x"]}}]}]`), ""},
	{DenyWidened, authz("a", "db", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]`), "spec.rules[0].to[0].operation.methods on shop/db:5432, where Envoy sees only connections:"},
	{DenyWidened, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]`), ""},
	{AllowDropped, authz("a", "db", `rules: [{to: [{operation: {methods: [GET]}}]}]`), "on shop/db:5432, where Envoy sees only connections:"},
	{AllowDropped, authz("a", "db", `rules: [{to: [{operation: {ports: ["5432"]}}]}]`), ""},
	{Unattached, authz("a", "nobody", `rules: [{}]`), "it selects no known workload"},
	{Unattached, authz("a", "web", `rules: [{}]`), ""},
	{NoProvider, authz("a", "web", `action: CUSTOM, provider: {name: none}, rules: [{}]`), `spec.provider.name provider "none" is not in the mesh config`},
	{NoProvider, authz("a", "web", `action: CUSTOM, provider: {name: broken}, rules: [{}]`), `provider "broken" is unusable, so requests that match the policy are denied: no port`},
	{NoProvider, authz("a", "web", `action: CUSTOM, provider: {name: good}, rules: [{}]`), ""},
	{NoTokens, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["*"]}}]}]`), "shop/web verifies no tokens: no RequestAuthentication applies to it"},
	{NoTokens, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://x/ann"]}}]}]`) + doc("RequestAuthentication", "r", "", "jwtRules: [{issuer: \"https://y\"}]"), `shop/web verifies no tokens from issuer "https://x"`},
	{NoTokens, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://y/ann", "https://y/*"]}}]}]`) + doc("RequestAuthentication", "r", "", "jwtRules: [{issuer: \"https://y\"}]"), ""},
	{NoTokens, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["https://x/ann"]}}]}]`) +
		doc("RequestAuthentication", "r", "", `jwtRules: [{jwksUri: "https://y/keys"}]`), ""},
	{TokenNotRequired, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: \"https://y\"}]"), "r spec.jwtRules shop/web accepts requests without a token"},
	{TokenNotRequired, authz("a", "web", `rules: [{from: [{source: {requestPrincipals: ["*"]}}]}]`) + doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: \"https://y\"}]"), ""},
	{TokenLocation, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: \"https://y\"}, {issuer: \"https://z\"}]"), "tokens from https://y and https://z are both read from header authorization"},
	{TokenLocation, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: \"https://y\"}, {issuer: \"https://z\", fromHeaders: [{name: x}]}]"), ""},
	{TokenNotRequired, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: y1, presence: REQUIRED}]"), ""},
	{TokenLocation, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: y1}, {issuer: y1, presence: REQUIRED}]"), "this rule rejects every request"},
	{TokenLocation, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: y1, presence: REQUIRED}, {issuer: y1}]"), ""},
	{TokenLocation, doc("RequestAuthentication", "r", "web", "jwtRules: [{issuer: y1, forwardOriginalToken: true}, {issuer: y1, presence: REQUIRED}]"), ""},
	{PathEvades, authz("as-istio", "web", `action: DENY, rules: [{to: [{operation: {paths: ["/admin"]}}]}]`), "or use MERGE_SLASHES"},
	{PathEvades, authz("as-istio", "web", `action: CUSTOM, provider: {name: good}, rules: [{to: [{operation: {paths: ["/a"]}}]}]`), "//a differs"},
	{PathEvades, authz("a", "web", `action: DENY, rules: [{to: [{operation: {paths: ["/admin"]}}]}]`), ""},
	{PathEvades, authz("a", "web", `rules: [{to: [{operation: {notPaths: ["/a@b*"]}}]}]`), ""},
	{HostEvades, authz("a", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["a.example", "*.example"]}}]}]`), ""},
	{HostEvades, authz("a", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["*:8080"]}}]}]`), "use ports"},
	{DenyWidened, authz("a", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["a.example:8080"]}}]}]`), "any other port"},
	{DenyWidened, authz("a", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["a.example", "a.example:8080", "b:*"]}}]}]`), ""},
	{DenyWidened, authz("a", "web", `rules: [{to: [{operation: {hosts: ["a.example:8080"]}}]}]`), ""},
	{NeverMatches, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: ["delete"]}}]}]`), ""},
	{NeverMatches, authz("as-istio", "web", `rules: [{to: [{operation: {methods: ["get"]}}]}]`), ""},
	{AllowDenied, authz("a", "", `action: DENY, rules: [{to: [{operation: {methods: [PUT], hosts: ["*.example"]}}]}]`) + authz("b", "web", `rules: [{to: [{operation: {methods: [PUT], hosts: [a.example]}}]}]`), "b spec.rules[0]"},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {notPaths: ["/admin*"]}}]}]`), "//admin* differs from"},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {paths: ["/admin"]}}]}]`), ""},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {notPaths: ["/a/{*}"]}}]}]`), "//a/{*} differs"},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {notPaths: ["*/a/b"]}}]}]`), "*/a//b differs"},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {notPaths: ["*/a@b"]}}]}]`), "does not decode"},
	{PathEvades, authz("as-istio", "web", `rules: [{to: [{operation: {notPaths: ["*/a", "/{**}/a", "*"]}}]}]`), ""},
	{HostEvades, authz("as-istio", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["a.example"]}}]}]`), `a request for a.example:PORT does not match "a.example"; add "a.example:*"`},
	{HostEvades, authz("as-istio", "web", `action: DENY, rules: [{to: [{operation: {hosts: ["a.example", "a.example:*"]}}]}]`), ""},
	{PortOfNobody, authz("a", "web", `rules: [{to: [{operation: {ports: ["8080"]}}]}]`), "none of its workloads listens on port 8080; use the workload's port"},
	{PortOfNobody, doc("PeerAuthentication", "p", "web", "portLevelMtls: {8080: {mode: DISABLE}}"), "p spec.portLevelMtls[8080] none of its workloads"},
	{PortOfNobody, authz("a", "web", `rules: [{to: [{operation: {ports: ["80"]}}]}]`) + doc("PeerAuthentication", "p", "web", "portLevelMtls: {80: {mode: DISABLE}}"), ""},
	{Reading, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]`), "HTTP"},
	{Reading, authz("a", "web", `rules: [{to: [{operation: {methods: [GET]}}]}]`), ""},
	{Reading, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET], ports: ["80"]}}]}]`), ""},
	{Reading, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}], when: [{key: destination.port, values: ["80"]}]}]`), ""},
	{Reading, authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET], ports: ["80"]}}, {operation: {methods: [PUT]}}]}]`), "add ports"},
	{DenyWidened, authz("a", "", `action: DENY, rules: [{to: [{operation: {methods: [GET], ports: ["80"]}}]}]`), ""},
	{DenyWidened, authz("a", "", `action: DENY, rules: [{to: [{operation: {methods: [GET], notPorts: ["5432"]}}]}]`), ""},
	{DenyWidened, authz("a", "", `action: DENY, rules: [{to: [{operation: {methods: [GET], ports: ["80", "5432"]}}]}]`), "on shop/db:5432"},
	{AllowDropped, authz("a", "", `rules: [{to: [{operation: {methods: [GET], ports: ["80"]}}]}]`), ""},
	{NotCompared, authz("a", "web", "rules: [{from: ["+strings.Repeat("{source: {namespaces: [a]}},", 17)+"], to: ["+strings.Repeat("{operation: {methods: [GET]}},", 16)+"]}]"), "a spec.rules[0] it has more than 256 combinations"},
	{NotCompared, authz("a", "web", `rules: [{}]`), ""},
	{Unresolved, linkerdPolicy("web", "any") + anyClient, "a spec.targetRef Server.policy.linkerd.io shop/web does not exist"},
	{Unresolved, linkerdPolicy("web", "any") + anyClient + webServer, ""},
	{NeverMatches, doc("RequestAuthentication", "r", "web", `jwtRules: [{issuer: "https://y "}]`), "starts or ends with white space"},
	{NeverMatches, doc("RequestAuthentication", "r", "web", `jwtRules: [{issuer: "https://y", audiences: [“a”]}]`), "typographic quotes"},
	{Ignored, doc("PeerAuthentication", "p", "", "mtls: {mode: STRICT}") + doc("PeerAuthentication", "q", "", "mtls: {mode: DISABLE}"), "q "},
	{Ignored, doc("PeerAuthentication", "p", "", "mtls: {mode: STRICT}") + doc("PeerAuthentication", "q", "web", "mtls: {mode: DISABLE}"), ""},
}

// TestLints checks that each lint reports its positive cases with the expected object, field and message, and none of
// its negative cases.
func TestLints(t *testing.T) {
	mesh := policy.Mesh{TrustDomains: []string{"td", "old"}, Federated: []string{"friend"}, Providers: map[string]policy.Provider{
		"good": {Type: "grpc", Service: "a", Port: 1}, "broken": {Invalid: "no port"}}}
	mesh.TrustDomains = append(mesh.TrustDomains, "first")
	mesh.Lineage = []string{"td", "first"}
	found := map[string]int{}
	quiet := map[string]int{}
	for i, c := range cases {
		var all []string
		mesh.Compat = ""
		if strings.Contains(c.text, "as-istio") {
			mesh.Compat = policy.CompatIstio
		}
		for _, f := range run(t, c.text, mesh, workloadsHere(), false) {
			if f.ID == c.id {
				all = append(all, strings.Join(strings.Fields(f.Ref.Name+" "+f.Field+" "+f.Message), " "))
			}
		}
		if c.want == "" {
			if quiet[c.id]++; len(all) > 0 {
				t.Errorf("case %d, %s: found %q in\n%s", i, c.id, all, c.text)
			}
			continue
		}
		if found[c.id]++; len(all) == 0 || !strings.Contains(strings.Join(all, "\n"), strings.TrimSpace(c.want)) {
			t.Errorf("case %d, %s: found %q, want %q in\n%s", i, c.id, all, c.want, c.text)
		}
	}
	for _, l := range Catalogue {
		if found[l.ID] == 0 || quiet[l.ID] == 0 {
			t.Errorf("%s has no case in which it is found, or none in which it is not", l.ID)
		}
	}
}

// TestZtunnel checks that ztunnel's limitations are reported only if Input.Ztunnel is set.
func TestZtunnel(t *testing.T) {
	text := authz("a", "web", `action: DENY, rules: [{to: [{operation: {methods: [GET]}}]}]`)
	for _, ztunnel := range []bool{false, true} {
		var got []string
		for _, f := range run(t, text, policy.Mesh{}, workloadsHere(), ztunnel) {
			if f.ID == DenyWidened {
				got = append(got, f.Message)
			}
		}
		if ztunnel != (len(got) == 1) {
			t.Errorf("ztunnel %t: %q", ztunnel, got)
		}
	}
}

// TestWithoutWorkloads checks that lints that depend on workloads report nothing if no workloads are given.
func TestWithoutWorkloads(t *testing.T) {
	text := authz("a", "nobody", `rules: [{from: [{source: {notPrincipals: ["td/ns/a/sa/b"]}}], to: [{operation: {ports: ["8080"], methods: [GET]}}]}]`)
	if got := run(t, text, policy.Mesh{}, nil, false); len(got) != 0 {
		t.Errorf("found %+v", got)
	}
}

// TestDocs checks that docs/traffic/policy.md has a row for each lint.
func TestDocs(t *testing.T) {
	data, err := os.ReadFile("../../docs/traffic/policy.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range Catalogue {
		if !strings.Contains(string(data), "| `"+l.ID+"` |") {
			t.Errorf("docs/traffic/policy.md has no row for %s: %s", l.ID, l.What)
		}
	}
}
