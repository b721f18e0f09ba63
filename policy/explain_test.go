package policy_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// TestExplain checks that Explain lists all rules in evaluation order, each with the conditions that did not match.
func TestExplain(t *testing.T) {
	at := func(m policy.Match, at string) policy.Match { m.At = at; return m }
	s := set(
		authz(policy.Allow, "a-allow", policy.Rule{
			From: []policy.Clause{{at(on(policy.FieldNamespace, "other", "third"), "spec.rules[0].from[0].source.namespaces")}, {at(on(policy.FieldPrincipal, "x"), "spec.rules[0].from[1].source.principals")}},
			To:   []policy.Clause{{at(on(policy.FieldMethod, "GET"), "spec.rules[0].to[0].operation.methods"), at(on(policy.FieldPath, "/admin/*"), "spec.rules[0].to[0].operation.paths")}},
			When: policy.Clause{at(policy.Match{Field: policy.FieldHeader, Key: []string{"x-secret"}, Values: values("s3cret")}, "spec.rules[0].when[0].values")},
		}, from(on(policy.FieldNamespace, "shop"))),
		authz(policy.Deny, "b-deny", from(at(policy.Match{Field: policy.FieldNamespace, Not: values("shop", "bank")}, "spec.rules[0].from[0].source.notNamespaces"))),
		authz(policy.Audit, "c-audit", everything),
		dry(authz(policy.Deny, "d-dry", to(on(policy.FieldMethod, "GET")))),
		authz(policy.Deny, "e-none"),
	)
	x := effective(t, s).Explain(request(t))
	if want := "allowed: rule 1 of the ALLOW policy AuthorizationPolicy shop/a-allow matches, and no DENY policy does"; x.Why != want {
		t.Errorf("why %q; want %q", x.Why, want)
	}
	var got []string
	for _, r := range x.Tried {
		got = append(got, fmt.Sprintf("%s %s[%d] matched=%v decided=%v %s", r.Action, r.Policy.Name, r.Rule, r.Matched, r.Decided, r.Why))
	}
	want := []string{
		"AUDIT c-audit[0] matched=true decided=false matches",
		`DENY b-deny[0] matched=false decided=false namespace is that of "cluster.local/ns/shop/sa/web", which is excluded by shop or bank`,
		"DENY d-dry[0] matched=true decided=false matches",
		"DENY e-none[-1] matched=false decided=false the policy has no rules, so it never matches",
		`ALLOW a-allow[0] matched=false decided=false namespace is that of "cluster.local/ns/shop/sa/web", not other or third; principal is "cluster.local/ns/shop/sa/web", not x; path is "/v1/orders/7", not /admin/*; header[x-secret] is different or absent, not s3cret`,
		"ALLOW a-allow[1] matched=true decided=true matches",
	}
	if !slices.Equal(got, want) {
		t.Errorf("tried\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	fields := []string{"spec.rules[0].from[0].source.namespaces", "spec.rules[0].from[1].source.principals", "spec.rules[0].to[0].operation.paths", "spec.rules[0].when[0].values"}
	if !slices.Equal(x.Tried[4].Fields, fields) {
		t.Errorf("fields %v; want %v", x.Tried[4].Fields, fields)
	}
	if x.DryRun == nil || x.DryRun.Outcome != policy.Denied || x.DryRun.Policy.Name != "d-dry" || !x.Tried[2].DryRun {
		t.Errorf("the dry run says %+v", x.DryRun)
	}
	if !x.Audited || x.Path != "/v1/orders/7" || x.Mode != policy.Permissive {
		t.Errorf("%+v", x)
	}
}

// TestExplainWords checks that the explanation of each kind of decision names its cause.
func TestExplainWords(t *testing.T) {
	mtls := policy.Ref{Kind: "PeerAuthentication", Namespace: "shop", Name: "mtls"}
	for _, c := range []struct {
		policies []*policy.Authorization
		change   func(*policy.Set, *policy.Query)
		want     string
	}{
		{nil, nil, "allowed: no AuthorizationPolicy applies to this workload"},
		{[]*policy.Authorization{authz(policy.Deny, "d")}, nil, "allowed: no policy denies it, and no ALLOW policy applies to this workload"},
		{[]*policy.Authorization{authz(policy.Allow, "p")}, nil, "denied: 1 ALLOW policy applies to this workload, and none matches"},
		{[]*policy.Authorization{authz(policy.Allow, "p"), authz(policy.Allow, "q")}, nil, "denied: 2 ALLOW policies apply to this workload, and none matches"},
		{[]*policy.Authorization{authz(policy.Deny, "d", everything)}, nil, "denied: rule 0 of the DENY policy AuthorizationPolicy shop/d matches"},
		{[]*policy.Authorization{broken("b")}, nil, "denied: AuthorizationPolicy shop/b is invalid, with no earlier valid version: all traffic to its target is denied. spec.rules[0]"},
		{[]*policy.Authorization{custom("c", "ext", everything)}, nil, "provider ext decides: rule 0 of AuthorizationPolicy shop/c matches, and no other policy denies it"},
		{[]*policy.Authorization{custom("c", "ext", everything)}, func(_ *policy.Set, q *policy.Query) { q.External = policy.ExternalDenies }, "denied: rule 0 of AuthorizationPolicy shop/c matches, and provider ext denies it"},
		{[]*policy.Authorization{custom("c", "none", everything)}, nil, `denied: provider "none" is not there; extensionProviders of the mesh config should have it: what AuthorizationPolicy shop/c matches is denied`},
		{nil, func(s *policy.Set, q *policy.Query) {
			s.Peer.Mode = policy.Strict
			s.Peer.From = &mtls
			q.Peer = policy.Peer{}
		}, "denied: the connection is plaintext, and PeerAuthentication shop/mtls requires mTLS on port 8080 (STRICT)"},
		{nil, func(s *policy.Set, _ *policy.Query) {
			s.Peer.Mode = policy.Disable
			s.Peer.From = &mtls
		}, "denied: the connection is mTLS, and PeerAuthentication shop/mtls requires plaintext on port 8080 (DISABLE)"},
		{nil, func(_ *policy.Set, q *policy.Query) { q.Request.Path = "/%00" }, "denied: the path cannot be normalised: proxies answer 400"},
		{nil, func(s *policy.Set, q *policy.Query) {
			s.Requests = []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "shop", Name: "jwt"}}}
			q.Request.BadToken = "it expired"
		}, "denied: RequestAuthentication shop/jwt rejects the request's token: it expired"},
	} {
		s := set(c.policies...)
		q := request(t)
		s.Mesh.Providers = map[string]policy.Provider{"ext": {Type: "agent"}}
		if c.change != nil {
			c.change(s, &q)
		}
		if x := effective(t, s).Explain(q); !strings.HasPrefix(x.Why, c.want) {
			t.Errorf("why %q; want %q", x.Why, c.want)
		}
	}
}

// An explanation never quotes a request's headers, claims or metadata, which may be credentials.
func TestExplainHasNoSecrets(t *testing.T) {
	q := request(t)
	q.Request.Headers["authorization"] = []string{"Bearer hunter2"}
	q.Request.Claims["token"] = "hunter2"
	q.Peer.Metadata["f"] = map[string]string{"k": "hunter2"}
	q.Request.Path = "/v1?access_token=hunter2"
	x := effective(t, set(authz(policy.Allow, "p", policy.Rule{When: policy.Clause{{Field: policy.FieldHeader, Key: []string{"authorization"}, Values: values("x")}}},
		policy.Rule{When: policy.Clause{{Field: policy.FieldClaim, Key: []string{"token"}, Values: values("x")}}}, policy.Rule{When: policy.Clause{{Field: policy.FieldMetadata, Key: []string{"f", "k"}, Values: values("x")}}},
		to(on(policy.FieldPath, "/x"))))).Explain(q)
	if told := fmt.Sprintf("%+v", x); strings.Contains(told, "hunter2") || len(x.Tried) != 4 {
		t.Errorf("told: %s", told)
	}
}
