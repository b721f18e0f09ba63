package envoy_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	httpauthzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	tcpauthzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/ext_authz/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

func authorization(name string, action policy.Action, rules ...policy.Rule) *policy.Authorization {
	return &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: name}, Action: action, Rules: rules}
}

func custom(name, provider string) *policy.Authorization {
	a := authorization(name, policy.Custom, onMethod)
	a.Provider = provider
	return a
}

var onMethod = policy.Rule{To: []policy.Clause{{{Field: policy.FieldMethod, Values: []policy.Value{{Type: policy.Exact, Text: "GET"}}}}}}

func compile(t *testing.T, m policy.Mesh, o envoy.Options, of ...*policy.Authorization) *envoy.Config {
	t.Helper()
	m.TrustDomains = []string{"cluster.local"}
	e, err := policy.NewEffective(&policy.Set{Mesh: m, Peer: policy.PeerModes{Mode: policy.Permissive}, Authorizations: of})
	if err != nil {
		t.Fatal(err)
	}
	c, err := envoy.Compile(e, o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// extension reads one of the extensions of a configuration.
func extension[M proto.Message](t *testing.T, c *envoy.Config, name string, into M) M {
	t.Helper()
	all, err := c.ECDS()
	if err != nil {
		t.Fatal(err)
	}
	if err := all[name].GetTypedConfig().UnmarshalTo(into); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return into
}

func names(policies map[string]*rbacv3.Policy) string {
	return strings.Join(slices.Sorted(maps.Keys(policies)), " ")
}

// everything reports whether the policy matches every principal and request.
func everything(p *rbacv3.Policy) bool {
	return len(p.GetPermissions()) == 1 && p.Permissions[0].GetAndRules().GetRules()[0].GetAny() && p.Principals[0].GetAndIds().GetIds()[0].GetAny()
}

// TestD27HTTPOnTCP checks that, on a TCP port, an ALLOW rule with an HTTP-only field is dropped entirely, while a DENY
// rule loses only that field.
func TestD27HTTPOnTCP(t *testing.T) {
	c := compile(t, policy.Mesh{}, envoy.Options{}, authorization("a", policy.Allow, onMethod, policy.Rule{}), authorization("d", policy.Deny, onMethod))
	allow := extension(t, c, envoy.TCPAllow, &tcprbacv3.RBAC{})
	if got := names(allow.GetRules().GetPolicies()); got != "ns[foo]-policy[a]-rule[1]" {
		t.Errorf("allowed on TCP: %s", got)
	}
	deny := extension(t, c, envoy.TCPDeny, &tcprbacv3.RBAC{})
	if p := deny.GetRules().GetPolicies()["ns[foo]-policy[d]-rule[0]"]; !everything(p) {
		t.Errorf("denied on TCP: %v", deny)
	}
	c = compile(t, policy.Mesh{}, envoy.Options{}, authorization("a", policy.Allow, onMethod))
	allow = extension(t, c, envoy.TCPAllow, &tcprbacv3.RBAC{})
	if allow.GetRules() == nil || len(c.TCP) != 1 {
		t.Error("an ALLOW policy of which no rule is left lets all connections pass: it should let none")
	}
}

// TestD26Broken checks that an invalid object compiles to a rule that denies everything, on both HTTP and TCP ports.
func TestD26Broken(t *testing.T) {
	bad := authorization("x", policy.Deny)
	bad.Broken = "not valid"
	peer := authorization("x", policy.Deny)
	peer.Ref.Kind = "PeerAuthentication"
	peer.Broken = "not valid"
	c := compile(t, policy.Mesh{}, envoy.Options{}, bad, peer)
	http := extension(t, c, envoy.HTTPDeny, &httprbacv3.RBAC{}).GetRules()
	tcp := extension(t, c, envoy.TCPDeny, &tcprbacv3.RBAC{}).GetRules()
	for _, r := range []*rbacv3.RBAC{http, tcp} {
		if names(r.GetPolicies()) != "ns[foo]-peerauthentication[x]-rule[0] ns[foo]-policy[x]-rule[0]" || r.Action != rbacv3.RBAC_DENY {
			t.Errorf("denied: %v", r)
		}
		for _, p := range r.GetPolicies() {
			if !everything(p) {
				t.Errorf("not all is denied: %v", p)
			}
		}
	}
}

// TestDryRun checks that dry-run ALLOW and DENY policies compile only to shadow rules, and that dry-run CUSTOM and
// AUDIT policies compile to nothing and are reported as problems.
func TestDryRun(t *testing.T) {
	allow := authorization("a", policy.Allow, onMethod)
	deny := authorization("d", policy.Deny, onMethod)
	ask := custom("c", "p")
	audit := authorization("l", policy.Audit, onMethod)
	for _, a := range []*policy.Authorization{allow, deny, ask, audit} {
		a.DryRun = true
	}
	m := policy.Mesh{Providers: map[string]policy.Provider{"p": {Type: "grpc", Service: "h", Port: 1}}}
	c := compile(t, m, envoy.Options{}, allow, deny, ask, audit)
	for name, want := range map[string]string{envoy.HTTPAllow: "istio_dry_run_allow_", envoy.HTTPDeny: "istio_dry_run_deny_"} {
		r := extension(t, c, name, &httprbacv3.RBAC{})
		if r.Rules != nil || len(r.GetShadowRules().GetPolicies()) != 1 || r.ShadowRulesStatPrefix != want {
			t.Errorf("%s: %v", name, r)
		}
	}
	for _, name := range []string{envoy.HTTPCustom, envoy.HTTPAudit} {
		if r := extension(t, c, name, &httprbacv3.RBAC{}); r.Rules != nil || r.ShadowRules != nil {
			t.Errorf("%s: %v", name, r)
		}
	}
	if len(c.Problems) != 2 {
		t.Errorf("problems: %v", c.Problems)
	}
}

// TestBadProviders checks that a CUSTOM policy with an unusable provider denies the requests that it matches, and that
// the compiler reports only problems that Effective.For does not.
func TestBadProviders(t *testing.T) {
	good := policy.Provider{Type: "grpc", Service: "foo/authz.foo", Port: 9000}
	for name, c := range map[string]struct {
		provider  policy.Provider
		http, tcp bool // whether the provider is called
		problem   string
	}{
		"good":       {good, true, true, ""},
		"agent":      {policy.Provider{Type: "agent"}, true, true, ""},
		"http":       {policy.Provider{Type: "http", Service: "h", Port: 1}, true, false, ""},
		"invalid":    {policy.Provider{Type: "grpc", Service: "h", Port: 1, Invalid: "why"}, false, false, ""}, // Effective.For reports this and the next three
		"no type":    {policy.Provider{Service: "h", Port: 1}, false, false, ""},
		"no port":    {policy.Provider{Type: "grpc", Service: "h"}, false, false, ""},
		"no service": {policy.Provider{Type: "http", Service: "foo/", Port: 1}, false, false, ""},
		"status":     {policy.Provider{Type: "grpc", Service: "h", Port: 1, StatusOnError: 299}, false, false, "299"},
	} {
		config := compile(t, policy.Mesh{Providers: map[string]policy.Provider{"p": c.provider}}, envoy.Options{}, custom("c", "p"))
		http := extension(t, config, envoy.HTTPCustom, &httprbacv3.RBAC{})
		tcp := extension(t, config, envoy.TCPCustom, &tcprbacv3.RBAC{})
		if asked := http.ShadowRules != nil; asked != c.http || (http.Rules == nil) != c.http {
			t.Errorf("%s: on HTTP %v", name, http)
		}
		if asked := tcp.ShadowRules != nil; asked != c.tcp || (tcp.Rules == nil) != c.tcp {
			t.Errorf("%s: on TCP %v", name, tcp)
		}
		said := len(config.Problems) == 1 && strings.Contains(config.Problems[0].String(), c.problem) && strings.HasPrefix(config.Problems[0].Field, "AuthorizationPolicy foo/c: spec")
		if (c.problem != "") != said || (c.problem == "" && len(config.Problems) > 0) {
			t.Errorf("%s: problems %v", name, config.Problems)
		}
		if want := c.http && c.provider.Type != "agent"; (len(config.Clusters) == 1) != want {
			t.Errorf("%s: clusters %v", name, config.Clusters)
		}
	}
	config := compile(t, policy.Mesh{}, envoy.Options{}, custom("c", "absent"))
	if r := extension(t, config, envoy.HTTPCustom, &httprbacv3.RBAC{}); names(r.GetRules().GetPolicies()) != "istio-ext-authz-absent-ns[foo]-policy[c]-rule[0]-deny-due-to-bad-CUSTOM-action" {
		t.Errorf("absent: %v", r)
	}
}

// TestSeveralProviders checks that inline filters call each provider for its own policies. ECDS has only one ext_authz
// filter, so there the matches of the other providers' policies are denied, and a problem is reported.
func TestSeveralProviders(t *testing.T) {
	m := policy.Mesh{SeveralProviders: true, Providers: map[string]policy.Provider{
		"a": {Type: "grpc", Service: "a", Port: 1}, "b": {Type: "grpc", Service: "b", Port: 2},
	}}
	c := compile(t, m, envoy.Options{}, custom("x", "b"), custom("y", "a"))
	if len(c.HTTP) != 4 || len(c.TCP) != 4 || len(c.Clusters) != 2 {
		t.Errorf("%d filters of HTTP, %d of TCP, %d clusters", len(c.HTTP), len(c.TCP), len(c.Clusters))
	}
	r := extension(t, c, envoy.HTTPCustom, &httprbacv3.RBAC{})
	if names(r.GetShadowRules().GetPolicies()) != "istio-ext-authz-a-ns[foo]-policy[y]-rule[0]" ||
		names(r.GetRules().GetPolicies()) != "istio-ext-authz-b-ns[foo]-policy[x]-rule[0]-deny-due-to-bad-CUSTOM-action" {
		t.Errorf("extension: %v", r)
	}
}

// TestD26ECDS checks that every ECDS extension is always present with the right type. Without policies the extensions
// do nothing, and before policies are known they deny everything.
func TestD26ECDS(t *testing.T) {
	types := map[string]proto.Message{
		envoy.HTTPCustom: &httprbacv3.RBAC{}, envoy.HTTPExtAuthz: &httpauthzv3.ExtAuthz{}, envoy.HTTPJWT: &jwtv3.JwtAuthentication{}, envoy.HTTPAudit: &httprbacv3.RBAC{},
		envoy.HTTPDeny: &httprbacv3.RBAC{}, envoy.HTTPAllow: &httprbacv3.RBAC{}, envoy.TCPCustom: &tcprbacv3.RBAC{}, envoy.TCPExtAuthz: &tcpauthzv3.ExtAuthz{},
		envoy.TCPAudit: &tcprbacv3.RBAC{}, envoy.TCPDeny: &tcprbacv3.RBAC{}, envoy.TCPAllow: &tcprbacv3.RBAC{},
		envoy.HTTPDecode: &luav3.Lua{}, envoy.PrecheckDeny: &tcprbacv3.RBAC{}, envoy.PrecheckAllow: &tcprbacv3.RBAC{},
	}
	for of, c := range map[string]*envoy.Config{"no policies": compile(t, policy.Mesh{}, envoy.Options{}), "nothing known": envoy.Nothing()} {
		all, err := c.Served()
		if err != nil || len(all) != len(types) {
			t.Fatalf("%s: %d extensions, %v", of, len(all), err)
		}
		for name, m := range types {
			e := all[name]
			if e.GetName() != name || e.GetTypedConfig().UnmarshalTo(m) != nil {
				t.Errorf("%s: %s is %v", of, name, e)
				continue
			}
			var rules *rbacv3.RBAC
			switch m := m.(type) {
			case *httprbacv3.RBAC:
				rules = m.Rules
			case *tcprbacv3.RBAC:
				rules = m.Rules
			case *jwtv3.JwtAuthentication:
				if verifies := len(m.GetProviders()) == 1; verifies != (of == "nothing known") { // forged tokens must not pass before the issuers are known
					t.Errorf("%s: tokens are looked at: %t", of, verifies)
				}
			}
			one := rules.GetPolicies()["nothing-known"]
			switch { // each extension must deny on its own, since proxies load them separately
			case of == "nothing known" && slices.Contains([]string{envoy.HTTPCustom, envoy.TCPCustom, envoy.HTTPDeny, envoy.TCPDeny, envoy.PrecheckDeny}, name):
				if rules.GetAction() != rbacv3.RBAC_DENY || one == nil || !one.GetPermissions()[0].GetAny() || !one.GetPrincipals()[0].GetAny() {
					t.Errorf("%s: %s does not deny all: %v", of, name, rules)
				}
			case of == "nothing known" && (name == envoy.HTTPAllow || name == envoy.TCPAllow || name == envoy.PrecheckAllow):
				if rules.GetAction() != rbacv3.RBAC_ALLOW || len(rules.GetPolicies()) != 1 || one == nil || one.GetPermissions()[0].GetNotRule() == nil {
					t.Errorf("%s: %s allows something: %v", of, name, rules)
				}
			case rules != nil:
				t.Errorf("%s: %s has rules %v", of, name, rules)
			}
		}
		if (len(c.HTTP) == 0) != (of == "no policies") {
			t.Errorf("%s: %d filters", of, len(c.HTTP))
		}
	}
}

func TestPathNormalization(t *testing.T) {
	for p, want := range map[policy.PathNormalization][3]bool{
		"": {true, false, false}, policy.PathNone: {}, policy.PathBase: {true, false, false}, policy.PathMerge: {true, true, false}, policy.PathDecodeMerge: {true, true, true},
	} {
		m := &hcmv3.HttpConnectionManager{}
		envoy.PathNormalization(p, m)
		decodes := m.PathWithEscapedSlashesAction == hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD
		if got := [3]bool{m.GetNormalizePath().GetValue(), m.MergeSlashes, decodes}; got != want {
			t.Errorf("%q: %v, expected %v", p, got, want)
		}
	}
}

// TestCustomWhileItChanges checks that a request matched by a CUSTOM policy triggers ext_authz for any combination of
// versions of the two filters, since a proxy updates them independently.
func TestCustomWhileItChanges(t *testing.T) {
	mesh := policy.Mesh{Providers: map[string]policy.Provider{"a": {Type: "grpc", Service: "a.x", Port: 1}, "b": {Type: "http", Service: "b.x", Port: 1}, "c": {Type: "agent"}}}
	configs := []*envoy.Config{envoy.Nothing(), compile(t, mesh, envoy.Options{})}
	for name := range mesh.Providers {
		configs = append(configs, compile(t, mesh, envoy.Options{AgentCluster: "agent"}, custom("x", name)))
	}
	matched := 0
	for _, c := range configs {
		rules := extension(t, c, envoy.HTTPCustom, new(httprbacv3.RBAC)).GetShadowRules().GetPolicies()
		for _, other := range configs {
			asks := extension(t, other, envoy.HTTPExtAuthz, new(httpauthzv3.ExtAuthz)).GetFilterEnabledMetadata()
			for name := range rules {
				matched++
				if !strings.HasPrefix(name, asks.GetValue().GetStringMatch().GetPrefix()) {
					t.Errorf("%s is matched, and nobody asked: %v", name, asks)
				}
			}
		}
		rules = extension(t, c, envoy.TCPCustom, new(tcprbacv3.RBAC)).GetShadowRules().GetPolicies()
		for _, other := range configs {
			asks := extension(t, other, envoy.TCPExtAuthz, new(tcpauthzv3.ExtAuthz)).GetFilterEnabledMetadata()
			for name := range rules {
				matched++
				if !strings.HasPrefix(name, asks.GetValue().GetStringMatch().GetPrefix()) {
					t.Errorf("%s is matched on TCP, and nobody asked: %v", name, asks)
				}
			}
		}
	}
	if matched == 0 {
		t.Error("nothing is matched")
	}
}
