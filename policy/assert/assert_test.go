package assert

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const head = "apiVersion: chancery.dev/v1\nkind: PolicyTest\n"

func read(t *testing.T, text string) (*Test, error) {
	t.Helper()
	docs, err := yamldoc.Read([]byte(head + text))
	if err != nil {
		t.Fatal(err)
	}
	if len(docs) != 1 || !Known(docs[0]) {
		t.Fatal("it is not known")
	}
	return Read(docs[0], "f")
}

func domain(t *testing.T, s string) trust.Domain {
	t.Helper()
	d, err := trust.ParseDomain(s)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func known() []*workloads.Workload {
	return []*workloads.Workload{
		{Workload: policy.Workload{Namespace: "shop", Name: "cart", ServiceAccount: "cart"}, Ports: []workloads.Port{{Number: 80, Protocol: "http"}, {Number: 90, Protocol: "tcp"}}},
		{Workload: policy.Workload{Namespace: "shop", Name: "web", ServiceAccount: "web"}},
	}
}

// TestReadRefuses checks that an incomplete, invalid or contradictory assertion is rejected with an error that names
// the field.
func TestReadRefuses(t *testing.T) {
	const rest = "to: shop/cart:80, from: shop/web, want: allow"
	for text, want := range map[string]string{
		"assertions: []":                                                  "assertions: the list is empty",
		"assertion: []":                                                   `unknown field "assertion"`,
		"assertions: [{from: a/b, want: allow}]":                          "assertions[0]: to is missing",
		"assertions: [{to: \"shop/cart:80\", want: allow}]":               "assertions[0]: from is missing",
		"assertions: [{name: x, to: \"a/b:1\", from: a/b, want: yes}]":    "assertions[0].want should be a string",
		"assertions: [{name: x, to: \"a/b:1\", from: a/b, want: permit}]": `assertions[0] (x): want is "permit"; it should be allow, deny or ask`,
		"assertions: [{" + rest + ", methods: []}]":                       "assertions[0]: methods is an empty list",
		"assertions: [{" + rest + ", paths: []}]":                         "assertions[0]: paths is an empty list",
		"assertions: [{" + rest + ", paths: orders}]":                     `paths[0] is "orders"; a request path must start with /`,
		"assertions: [{" + rest + ", methods: 3}]":                        "assertions[0].methods: expected a string or a list",
		"assertions: [{" + rest + ", headers: {a: {b: c}}}]":              "assertions[0].headers.a: expected a string or a list",
		"assertions: [{" + rest + ", method: GET}]":                       `unknown field "assertions[0].method"; did you mean "methods"?`,
		"assertions: [{" + rest + ", protocol: udp}]":                     `protocol is "udp"; it should be http, tcp or ztunnel`,
		"assertions: [{" + rest + ", external: maybe}]":                   `external is "maybe"`,
		"assertions: [{" + rest + ", rule: 1}]":                           "rule requires by",
		"assertions: [{" + rest + ", by: a/b, rule: -1}]":                 "rule is -1",
		"assertions: [{" + rest + ", claims: {a: b}, token: x}]":          "claims and token are mutually exclusive",
		"assertions: [{" + rest + ", protocol: tcp, methods: GET}]":       "methods is set, but protocol tcp has only connections",
		"assertions: [{" + rest + ", protocol: ztunnel, host: x}]":        "host is set, but protocol ztunnel has only connections",
	} {
		if _, err := read(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// TestCases checks that an assertion expands to every combination of its lists, with defaults for omitted fields.
func TestCases(t *testing.T) {
	test, err := read(t, `
defaults: {from: [shop/web, plaintext], want: deny}
assertions:
- {to: ["shop/cart:80", "shop/web:8080"], methods: [GET, PUT], paths: [/a, "/b?c"]}
- {to: "shop/cart:80", from: "spiffe://other/x", host: h, headers: {X-A: [b, c]}, sourceIP: "::ffff:10.0.0.1", remoteIP: "2001:db8::1", sni: s, external: allow}
- {to: "shop/cart:90", from: other/ns/a/sa/b, want: allow}
- {to: "shop/cart:80", from: shop/web, protocol: ztunnel}
`)
	if err != nil {
		t.Fatal(err)
	}
	cases, err := test.Cases(domain(t, "td"), workloads.NewIndex(known()))
	if err != nil {
		t.Fatal(err)
	}
	if len(cases) != 2*2*2*2+3 {
		t.Fatalf("%d cases", len(cases))
	}
	show := func(c Case) string {
		q := c.Query
		s := fmt.Sprint(c.Index, " ", c.Workload, " ", q.Capability, " ", q.Destination.Port(), " ", q.Peer.ID, " ", c.Assertion.Want)
		if r := q.Request; r != nil {
			s += fmt.Sprint(" ", r.Method, " ", r.Path, " ", r.Host, " ", r.Headers)
		}
		return s
	}
	for i, want := range map[int]string{
		0:  "0 shop/cart http 80 spiffe://td/ns/shop/sa/web deny GET /a cart.shop map[]",
		7:  "0 shop/cart http 80  deny PUT /b?c cart.shop map[]",
		15: "0 shop/web http 8080  deny PUT /b?c web.shop map[]",
		16: "1 shop/cart http 80 spiffe://other/x deny GET / h map[x-a:[b c]]",
		17: "2 shop/cart tcp 90 spiffe://other/ns/a/sa/b allow",
		18: "3 shop/cart ztunnel 80 spiffe://td/ns/shop/sa/web deny",
	} {
		if got := show(cases[i]); got != want {
			t.Errorf("case %d: got %s, want %s", i, got, want)
		}
	}
	q := cases[16].Query
	if got := fmt.Sprint(q.Peer.Source, q.Peer.Remote, q.Peer.ServerName, q.External); got != "10.0.0.1 2001:db8::1s1" {
		t.Errorf("connection: %s", got)
	}
}

// TestCasesRefuse checks that an assertion that cannot be turned into valid queries is an error, rather than a passing
// case.
func TestCasesRefuse(t *testing.T) {
	for text, want := range map[string]string{
		"{to: \"shop/none:80\", from: a/b, want: deny}":                                                 "assertions[0]: to: unknown workload shop/none",
		"{to: shop/cart, from: a/b, want: deny}":                                                        "should be NAMESPACE/NAME:PORT",
		"{to: \"shop/cart:80\", from: nobody, want: deny}":                                              `from: invalid peer "nobody"`,
		"{to: \"shop/cart:80\", from: \"https://x\", want: deny}":                                       "invalid peer",
		"{to: \"shop/cart:80\", from: a/b, want: deny, methods: \"GET X\"}":                             `method: "GET X" is not a valid HTTP method`,
		"{to: \"shop/cart:80\", from: a/b, want: deny, headers: {\":path\": x}}":                        `header: ":path" is not a valid header name`,
		"{to: \"shop/cart:80\", from: a/b, want: deny, sourceIP: 10.0.0}":                               `sourceIP: "10.0.0" is not an IP address`,
		"{to: \"shop/cart:90\", from: a/b, want: deny, paths: /x}":                                      "it describes an HTTP request, but port 90 of shop/cart is tcp",
		"{name: many, to: \"shop/cart:80\", from: [" + strings.Repeat("a/b,", 60000) + "], want: deny}": "assertions[0] (many): it expands to 60000 requests; at most",
	} {
		test, err := read(t, "assertions: ["+text+"]")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := test.Cases(domain(t, "td"), workloads.NewIndex(known())); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text[:min(len(text), 90)], err, want)
		}
	}
}

// TestProblem checks that Problem compares the expected outcome, policy, rule and reason with the decision.
func TestProblem(t *testing.T) {
	one := 1
	two := 2
	ref := &policy.Ref{Kind: "AuthorizationPolicy", Namespace: "a", Name: "b"}
	d := policy.Decision{Outcome: policy.Denied, Policy: ref, Rule: 1, Why: "a rule matches"}
	for _, c := range []struct {
		a    Assertion
		want string
	}{
		{Assertion{Want: "deny"}, ""},
		{Assertion{Want: "deny", By: "a/b", Rule: &one, Why: "rule"}, ""},
		{Assertion{Want: "deny", By: "AuthorizationPolicy a/b"}, ""},
		{Assertion{Want: "allow"}, "wanted allow, got deny"},
		{Assertion{Want: "deny", By: "a/c"}, "wanted deny by a/c, got it by AuthorizationPolicy a/b"},
		{Assertion{Want: "deny", By: "PeerAuthentication a/b"}, "got it by AuthorizationPolicy a/b"},
		{Assertion{Want: "deny", By: "none"}, "wanted deny by none"},
		{Assertion{Want: "deny", By: "a/b", Rule: &two}, "wanted rule 2 of a/b, got rule 1"},
		{Assertion{Want: "deny", Why: "plain text"}, `wanted a reason with "plain text"`},
	} {
		if got := c.a.Problem(d); got != c.want && (c.want == "" || !strings.Contains(got, c.want)) {
			t.Errorf("%+v: got %q, want %q", c.a, got, c.want)
		}
	}
	if got := (&Assertion{Want: "allow", By: "none"}).Problem(policy.Decision{Outcome: policy.Allowed, Rule: -1}); got != "" {
		t.Error(got)
	}
	if got := (&Assertion{Want: "ask"}).Problem(policy.Decision{Outcome: policy.NeedsExternal}); got != "" {
		t.Error(got)
	}
}

// TestPresent checks that a token is placed where its JWT rule looks for it and is verified, and that bare claims count
// as a valid token if their issuer and audience match a rule.
func TestPresent(t *testing.T) {
	key := pkitest.NewKey()
	jwks, err := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Algorithm: "ES256"}}})
	if err != nil {
		t.Fatal(err)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: "k"}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	sign := func(issuer string, end time.Time) string {
		s, err := jwt.Signed(signer).Claims(map[string]any{"iss": issuer, "sub": "ann", "exp": end.Unix()}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	later := now.Add(time.Hour)
	set := &policy.Set{Requests: []*policy.RequestAuthentication{{Rules: []policy.JWTRule{
		{Issuer: "header", JWKS: string(jwks), FromHeaders: []policy.JWTHeader{{Name: "X-Token", Prefix: "T "}}},
		{Issuer: "param", JWKS: string(jwks), FromParams: []string{"t"}},
		{Issuer: "cookie", JWKS: string(jwks), FromCookies: []string{"c"}},
		{Issuer: "plain", JWKS: string(jwks), Audiences: nil},
		{Issuer: "audience", JWKS: string(jwks), Audiences: []string{"a", "b"}},
	}}}}
	query := func() policy.Query {
		return policy.Query{Request: &policy.Request{Method: "GET", Path: "/x?y=1", Headers: map[string][]string{}}}
	}
	for _, issuer := range []string{"header", "param", "cookie", "plain"} {
		q, err := Present(set, query(), nil, sign(issuer, later), now)
		if err != nil || q.Request.BadToken != "" || q.Request.Claims["iss"] != issuer {
			t.Errorf("%s: %+v, %v", issuer, q.Request, err)
		}
		q, err = Present(set, query(), nil, sign(issuer, now.Add(-time.Hour)), now)
		if err != nil || q.Request.BadToken == "" || q.Request.Claims != nil {
			t.Errorf("%s, expired: %+v, %v", issuer, q.Request, err)
		}
	}
	for _, c := range []struct {
		claims map[string]any
		good   bool
	}{
		{map[string]any{"iss": "plain"}, true},
		{map[string]any{"iss": "nobody"}, false},
		{map[string]any{"iss": "audience", "aud": "b"}, true},
		{map[string]any{"iss": "audience", "aud": []any{"x", "a"}}, true},
		{map[string]any{"iss": "audience", "aud": "x"}, false},
		{map[string]any{"iss": "audience"}, false},
	} {
		q, err := Present(set, query(), c.claims, "", now)
		if err != nil || (q.Request.BadToken == "") != c.good || (q.Request.Claims != nil) != c.good {
			t.Errorf("%v: %+v, %v", c.claims, q.Request, err)
		}
	}
	if q, err := Present(&policy.Set{}, query(), map[string]any{"iss": "plain"}, "", now); err != nil || q.Request.Claims != nil || q.Request.BadToken != "" {
		t.Errorf("nobody verifies tokens: %+v, %v", q.Request, err)
	}
	if _, err := Present(set, query(), nil, "secret-that-is-no-token", now); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("no token: %v", err)
	}

	anyIssuer := policy.JWTRule{JWKS: string(jwks), FromHeaders: []policy.JWTHeader{{Name: "X-Any"}}}
	set.Requests[0].Rules = append([]policy.JWTRule{anyIssuer}, set.Requests[0].Rules...)
	for issuer, header := range map[string]string{"nobody": "x-any", "header": "x-token"} {
		q, err := Present(set, query(), nil, sign(issuer, later), now)
		if err != nil || q.Request.Claims["iss"] != issuer || q.Request.Before[header] == nil {
			t.Errorf("a token from %s, with a rule without an issuer: %+v, %v", issuer, q.Request, err)
		}
		q, err = Present(set, query(), map[string]any{"iss": issuer}, "", now)
		if err != nil || q.Request.Claims["iss"] != issuer {
			t.Errorf("claims from %s, with a rule without an issuer: %+v, %v", issuer, q.Request, err)
		}
	}
}

func TestTheFirstRequestFieldIsNamed(t *testing.T) {
	fields := []string{"methods: GET", "paths: /a", "host: h", "headers: {a: b}", "claims: {iss: a}"}
	for i, first := range fields {
		request := strings.Join(fields[i:], ", ")
		_, err := read(t, "assertions: [{to: shop/cart:80, from: a/b, want: deny, protocol: tcp, "+request+"}]")
		name, _, _ := strings.Cut(first, ":")
		if err == nil || !strings.Contains(err.Error(), name+" is set, but protocol tcp") {
			t.Errorf("%s: %v", request, err)
		}
	}
}
