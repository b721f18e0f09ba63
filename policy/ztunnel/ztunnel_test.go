package ztunnel

import (
	"net/netip"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
	"github.com/chancery-project/chancery/trust"
)

// effective attaches the policies, in Istio's YAML, to a workload app=web of namespace foo.
func effective(t *testing.T, mesh policy.Mesh, documents string) *policy.Effective {
	t.Helper()
	objects, _, err := istio.Options{DefaultNamespace: "foo"}.ParseYAML([]byte(documents), t.Name())
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range objects {
		if len(o.Errors) > 0 && !strings.Contains(documents, "# broken") {
			t.Fatal(o.Errors)
		}
	}
	if mesh.RootNamespace == "" {
		mesh.RootNamespace = "istio-system"
	}
	if mesh.TrustDomains == nil {
		mesh.TrustDomains = []string{"cluster.local"}
	}
	sets := collect.Map([]policy.Workload{{Namespace: "foo", Name: "web", Labels: map[string]string{"app": "web"}}}, attach.NewFixed(nil, mesh, objects).Set)
	e, err := policy.NewEffective(sets[0])
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// query parses ID@SOURCE:PORT. An empty ID means a plaintext connection.
func query(t *testing.T, s string) policy.Query {
	t.Helper()
	who, rest, _ := strings.Cut(s, "@")
	source, port, _ := strings.Cut(rest, ":")
	q := policy.Query{Capability: policy.Ztunnel, Destination: netip.MustParseAddrPort("10.0.0.1:" + port)}
	q.Peer.Source = netip.MustParseAddr(source)
	if who != "" {
		id, err := trust.ParseID("spiffe://" + who)
		if err != nil {
			t.Fatal(err)
		}
		q.Peer.ID = id
	}
	return q
}

func authz(name, rest string) string {
	return "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: " + name + "}\nspec: " + rest + "\n---\n"
}

// TestDecisions checks that a model of ztunnel, given the compiled policies, agrees with Decide and with the expected
// result. The cases include policies that compile to several messages.
func TestDecisions(t *testing.T) {
	const a, b = "cluster.local/ns/a/sa/a", "new.td/ns/b/sa/b"
	for _, test := range []struct {
		name, policies string
		mesh           policy.Mesh
		allowed        []string
		denied         []string
	}{
		{name: "two fields that are both principals, one of several alternatives",
			policies: authz("p", `{action: ALLOW, rules: [{from: [{source: {principals: ["*/sa/a"], trustDomains: [cluster.local]}}, {source: {namespaces: [b]}}], to: [{operation: {ports: ["80"]}}]}]}`),
			allowed:  []string{a + "@1.1.1.1:80", b + "@1.1.1.1:80"},
			denied:   []string{"other.td/ns/a/sa/a@1.1.1.1:80", a + "@1.1.1.1:81", "@1.1.1.1:80", "cluster.local/ns/x/sa/x@1.1.1.1:80"}},
		{name: "the end of a trust domain, of those that are known",
			policies: authz("p", `{action: DENY, rules: [{from: [{source: {trustDomains: ["*.td"]}}]}]}`),
			mesh:     policy.Mesh{TrustDomains: []string{"cluster.local"}, Federated: []string{"new.td"}},
			allowed:  []string{a + "@1.1.1.1:80", "@1.1.1.1:80"},
			denied:   []string{b + "@1.1.1.1:80"}},
		{name: "the end of a trust domain that nobody has allows nobody",
			policies: authz("p", `{action: ALLOW, rules: [{from: [{source: {trustDomains: ["*.nowhere"]}}]}]}`),
			denied:   []string{a + "@1.1.1.1:80", "@1.1.1.1:80"}},
		{name: "trustDomain as a condition (upstream ignores it)",
			policies: authz("p", `{action: DENY, rules: [{when: [{key: source.trustDomain, values: [cluster.local]}]}]}`),
			allowed:  []string{b + "@1.1.1.1:80"}, denied: []string{a + "@1.1.1.1:80"}},
		{name: "aliases act as they do everywhere (upstream ignores them)",
			policies: authz("p", `{action: ALLOW, rules: [{from: [{source: {principals: ["old.td/ns/a/sa/a"]}}]}]}`),
			mesh:     policy.Mesh{TrustDomains: []string{"cluster.local", "old.td"}},
			allowed:  []string{a + "@1.1.1.1:80", "old.td/ns/a/sa/a@1.1.1.1:80"}, denied: []string{"cluster.local/ns/a/sa/b@1.1.1.1:80"}},
		{name: "nothing of a DENY rule is visible", policies: authz("p", `{action: DENY, rules: [{to: [{operation: {paths: ["/admin"]}}]}]}`),
			denied: []string{a + "@1.1.1.1:80"}},
		{name: "one alternative of a DENY rule is not visible", policies: authz("p", `{action: DENY, rules: [{to: [{operation: {paths: ["/admin"]}}, {operation: {ports: ["80"]}}]}]}`),
			denied: []string{a + "@1.1.1.1:80", a + "@1.1.1.1:81"}},
		{name: "an ALLOW rule that needs HTTP never matches", policies: authz("p", `{action: ALLOW, rules: [{to: [{operation: {paths: ["/admin"]}}]}, {to: [{operation: {ports: ["81"]}}]}]}`),
			denied: []string{a + "@1.1.1.1:80"}, allowed: []string{a + "@1.1.1.1:81"}},
		{name: "dry run and audit do nothing",
			policies: strings.ReplaceAll(authz("p", `{action: DENY, rules: [{}]}`), "{name: p}", `{name: p, annotations: {"istio.io/dry-run": "true"}}`) + authz("q", `{action: AUDIT, rules: [{}]}`),
			allowed:  []string{a + "@1.1.1.1:80"}},
		{name: "who would be asked is denied", policies: authz("p", `{action: CUSTOM, provider: {name: x}, rules: [{to: [{operation: {ports: ["80"]}}]}]}`),
			allowed: []string{a + "@1.1.1.1:81"}, denied: []string{a + "@1.1.1.1:80"}},
		{name: "allow nothing", policies: authz("p", `{}`), denied: []string{a + "@1.1.1.1:80"}},
		{name: "what is broken denies", policies: "# broken\n" + authz("p", `{action: ALLOW, rules: [{from: [{source: {ipBlocks: [nonsense]}}]}]}`), denied: []string{a + "@1.1.1.1:80"}},
		{name: "not without an identity", policies: authz("p", `{action: DENY, rules: [{from: [{source: {notServiceAccounts: ["a/a", "b/b"]}}]}]}`),
			allowed: []string{a + "@1.1.1.1:80", b + "@1.1.1.1:80"}, denied: []string{"@1.1.1.1:80", "cluster.local/ns/b/sa/a@1.1.1.1:80"}},
		{name: "strict but for a port", policies: `apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: p}
spec: {selector: {matchLabels: {app: web}}, mtls: {mode: STRICT}, portLevelMtls: {"81": {mode: PERMISSIVE}, "82": {mode: DISABLE}}}
`, allowed: []string{a + "@1.1.1.1:80", "@1.1.1.1:81", "@1.1.1.1:82"}, denied: []string{"@1.1.1.1:80"}},
		{name: "strict on a port", policies: `apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: p}
spec: {selector: {matchLabels: {app: web}}, mtls: {mode: DISABLE}, portLevelMtls: {"81": {mode: STRICT}}}
`, allowed: []string{"@1.1.1.1:80", a + "@1.1.1.1:81"}, denied: []string{"@1.1.1.1:81"}},
		{name: "strict", policies: "apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: p}\nspec: {mtls: {mode: STRICT}}\n",
			allowed: []string{a + "@1.1.1.1:80"}, denied: []string{"@1.1.1.1:80"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			e := effective(t, test.mesh, test.policies)
			c := Compile(e)
			check := func(s string, want bool) {
				q := query(t, s)
				if got, by := ztunneltest.Decide(c.Authorizations, ztunneltest.Of(q)); got != want {
					t.Errorf("ztunnel allows %s: %v (by %q), want %v; it has %v", s, got, by, want, c.Authorizations)
				}
				if d := e.Decide(q); (d.Outcome == policy.Allowed) != want {
					t.Errorf("Decide says %s of %s: %s", d.Outcome, s, d.Why)
				}
			}
			for _, s := range test.allowed {
				check(s, true)
			}
			for _, s := range test.denied {
				check(s, false)
			}
		})
	}
}

// TestD27Problems checks that everything that ztunnel cannot express is reported with its field.
func TestD27Problems(t *testing.T) {
	e := effective(t, policy.Mesh{}, authz("p", `{action: DENY, rules: [{to: [{operation: {methods: [GET], ports: ["80"]}}], when: [{key: connection.sni, values: [x]}]}]}`)+
		authz("q", `{action: ALLOW, rules: [{from: [{source: {trustDomains: ["*x"], remoteIpBlocks: ["1.2.3.4"]}}]}]}`)+authz("r", `{action: DENY, rules: [{from: [{source: {trustDomains: ["*x"]}}]}]}`))
	var all []string
	for _, p := range Compile(e).Problems {
		all = append(all, p.String())
	}
	said := strings.Join(all, "\n")
	for _, want := range []string{"spec.rules[0].to[0].operation.methods", "spec.rules[0].when[0]", "spec.rules[0].from[0].source.remoteIpBlocks", "trust domain suffix"} {
		if !strings.Contains(said, want) {
			t.Errorf("nothing is said of %s:\n%s", want, said)
		}
	}
}

func TestScopesAndReferences(t *testing.T) {
	e := effective(t, policy.Mesh{}, authz("ns", `{action: ALLOW, rules: [{}]}`)+authz("sel", `{selector: {matchLabels: {app: web}}, action: ALLOW, rules: [{}]}`)+
		strings.ReplaceAll(authz("all", `{action: ALLOW, rules: [{}]}`), "{name: all}", "{name: all, namespace: istio-system}")+
		strings.ReplaceAll(authz("other", `{action: ALLOW, rules: [{}]}`), "{name: other}", "{name: other, namespace: bar}")+
		"apiVersion: security.istio.io/v1\nkind: PeerAuthentication\nmetadata: {name: p}\nspec: {mtls: {mode: STRICT}}\n")
	c := Compile(e)
	var got []string
	for _, a := range c.Authorizations {
		got = append(got, key(a)+"="+a.Scope.String())
	}
	if s := strings.Join(got, " "); s != "foo/ns=NAMESPACE foo/sel=WORKLOAD_SELECTOR istio-system/all=GLOBAL istio-system/istio_converted_static_strict=WORKLOAD_SELECTOR" {
		t.Errorf("got %s", s)
	}
	if s := strings.Join(c.References, " "); s != "foo/sel istio-system/istio_converted_static_strict" {
		t.Errorf("references are %s", s)
	}
	again := Compile(e)
	for i := range c.Authorizations {
		if !proto.Equal(c.Authorizations[i], again.Authorizations[i]) {
			t.Error("compiled twice, it is not the same")
		}
	}
	y, err := c.YAML()
	if err != nil || !strings.Contains(string(y), "name: istio_converted_static_strict") || strings.Count(string(y), "---\n") != 3 {
		t.Errorf("YAML: %v\n%s", err, y)
	}
	j, err := c.JSON()
	k, _ := again.JSON()
	if err != nil || string(j) != string(k) {
		t.Errorf("JSON: %v\n%s\n%s", err, j, k)
	}
}

// TestWireNumbers checks that the protobuf field numbers match Istio's, which ztunnel depends on.
func TestWireNumbers(t *testing.T) {
	fields := (&istiosecurity.Match{}).ProtoReflect().Descriptor().Fields()
	for name, number := range map[string]int{"namespaces": 1, "not_namespaces": 2, "principals": 3, "not_principals": 4, "source_ips": 5, "not_source_ips": 6, "destination_ips": 7,
		"not_destination_ips": 8, "destination_ports": 9, "not_destination_ports": 10, "service_accounts": 11, "not_service_accounts": 12} {
		if f := fields.ByNumber(5); f == nil || int(fields.ByTextName(name).Number()) != number {
			t.Errorf("%s should have number %d", name, number)
		}
	}
	if n := string((&istiosecurity.Authorization{}).ProtoReflect().Descriptor().FullName()); n != "istio.security.Authorization" {
		t.Errorf("the message is %s", n)
	}
}

// TestD26InvalidOfAnotherKind checks that the substitute for an invalid object does not collide with an
// AuthorizationPolicy of the same name. ztunnel identifies policies by namespace and name only.
func TestD26InvalidOfAnotherKind(t *testing.T) {
	c := Compile(effective(t, policy.Mesh{}, authz("same", "{action: DENY, rules: [{to: [{operation: {ports: ['81']}}]}]}")+
		"apiVersion: security.istio.io/v1\nkind: PeerAuthentication # broken\nmetadata: {name: same}\nspec: {mtls: {mode: SOMETIMES}}\n"))
	keys := map[string]bool{}
	for _, a := range c.Authorizations {
		keys[key(a)] = true
	}
	if len(c.Authorizations) != 2 || len(keys) != 2 || !keys["foo/same"] {
		t.Errorf("%d policies have the names %v", len(c.Authorizations), keys)
	}
}
