package policy_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

func id(t testing.TB, s string) trust.ID {
	t.Helper()
	x, err := trust.ParseID(s)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// request returns a query with every field set.
func request(t testing.TB) policy.Query {
	return policy.Query{
		Capability:  policy.HTTP,
		Destination: netip.MustParseAddrPort("10.1.2.3:8080"),
		Peer: policy.Peer{ID: id(t, "spiffe://cluster.local/ns/shop/sa/web"), Source: netip.MustParseAddr("10.9.0.7"),
			Remote: netip.MustParseAddr("203.0.113.9"), ServerName: "Api.Example.com",
			Metadata: map[string]map[string]string{"envoy.filters.a.b": {"c": "gold"}}},
		Request: &policy.Request{Method: "GET", Host: "API.Example.com", Path: "/v1/orders/7?x=/admin#/top",
			Headers: map[string][]string{"x-user": {"ann", "bob"}, "x-empty": {""}},
			Claims: map[string]any{"iss": "https://idp.example.com", "sub": "ann", "aud": []any{"orders", "bills"}, "azp": "portal", "n": 7.0,
				"groups": []any{"staff", 3.0}, "realm": map[string]any{"role": "admin"}}},
	}
}

func values(pattern ...string) []policy.Value {
	var out []policy.Value
	for _, p := range pattern {
		out = append(out, policy.StringValue(p))
	}
	return out
}

func networks(cidr ...string) []policy.Value {
	var out []policy.Value
	for _, c := range cidr {
		out = append(out, policy.Value{Type: policy.Network, Net: netip.MustParsePrefix(c)})
	}
	return out
}

func ports(number ...uint16) []policy.Value {
	var out []policy.Value
	for _, n := range number {
		out = append(out, policy.Value{Type: policy.Port, Number: n})
	}
	return out
}

// set returns a workload's policy set, with the policies sorted by name.
func set(policies ...*policy.Authorization) *policy.Set {
	slices.SortStableFunc(policies, func(a, b *policy.Authorization) int {
		if a.Ref.Name < b.Ref.Name {
			return -1
		}
		return 1
	})
	return &policy.Set{Generation: 1, Workload: policy.Workload{Namespace: "shop", Name: "api-1"}, Authorizations: policies,
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}, Paths: policy.PathBase}, Peer: policy.PeerModes{Mode: policy.Permissive}}
}

func authz(action policy.Action, name string, rules ...policy.Rule) *policy.Authorization {
	return &policy.Authorization{Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: name}, Action: action, Rules: rules}
}

func effective(t testing.TB, s *policy.Set) *policy.Effective {
	t.Helper()
	e, err := policy.NewEffective(s)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

// fieldCases lists, for each field and match type, values that match the query from request and values that do not.
var fieldCases = []struct {
	field     policy.Field
	key       []string
	fit, miss []policy.Value
}{
	{policy.FieldPrincipal, nil, values("cluster.local/ns/shop/sa/web", "cluster.local/ns/shop/*", "*/sa/web", "*"),
		values("cluster.local/ns/shop/sa/we", "spiffe://cluster.local/ns/shop/*", "*/sa/we")},
	{policy.FieldNamespace, nil, values("shop", "sh*", "*op", "*"), values("sho", "shops*", "*web", "*sa", "sa", "ns")},
	{policy.FieldServiceAccount, nil, values("shop/web"), values("shop/we", "shop/shop", "shop/sa", "other/web", "web/shop")},
	{policy.FieldTrustDomain, nil, values("cluster.local", "cluster*", "*.local", "*"), values("cluster", "local*", "*cluster")},
	{policy.FieldSourceIP, nil, networks("10.9.0.7/32", "10.0.0.0/8", "0.0.0.0/0"), networks("10.9.0.8/32", "203.0.113.0/24", "::/0")},
	{policy.FieldRemoteIP, nil, networks("203.0.113.9/32", "203.0.113.0/24"), networks("10.9.0.7/32", "203.0.114.0/24")},
	{policy.FieldDestinationIP, nil, networks("10.1.2.3/32", "10.1.0.0/16"), networks("10.1.2.4/32", "10.9.0.0/16")},
	{policy.FieldPort, nil, ports(8080), ports(80, 8081)},
	{policy.FieldSNI, nil, values("api.example.com", "api.*", "*.example.com", "*"), values("example.com", "www.*", "*.example.org", "API.example.com")},
	{policy.FieldMetadata, []string{"envoy.filters.a.b", "c"}, values("gold", "go*", "*ld", "*"), values("golden", "old*", "*gol")},
	{policy.FieldMetadata, []string{"envoy.filters.a.b", "d"}, nil, values("gold", "*")},
	{policy.FieldHost, nil, values("api.example.com", "API.EXAMPLE.COM", "Api.*", "*.Example.com", "*"), values("example.com", "www.*", "*.example.org")},
	{policy.FieldMethod, nil, values("GET", "G*", "*T", "*"), values("POST", "E*", "*G")},
	{policy.FieldPath, nil, append(values("/v1/orders/7", "/v1/*", "*/7", "*"), templates("/v1/orders/{*}", "/v1/{**}", "/{*}/orders/{*}", "/{**}/7")...),
		append(values("/v1/orders", "/v2/*", "*/8", "*/admin", "*#/top", "/v1/orders/7?x=/admin"), templates("/v1/{*}", "/v1/orders/{*}/x", "/v2/{**}", "/{**}/8")...)},
	{policy.FieldHeader, []string{"X-User"}, values("ann", "bob", "an*", "bo*", "*nn", "*ob", "*"), values("ann,bob", "ann,*", "*,bob", "b")},
	{policy.FieldHeader, []string{"x-empty"}, values("*"), values("x", "x*")},
	{policy.FieldHeader, []string{"x-other"}, nil, values("*", "x")},
	{policy.FieldHeader, []string{":path"}, values("/v1/orders/7?x=/admin#/top", "/v1/*"), values("/v1/orders/7")},
	{policy.FieldHeader, []string{":authority"}, values("API.Example.com"), values("example.com")},
	{policy.FieldHeader, []string{"host"}, values("API.Example.com"), values("example.com")},
	{policy.FieldHeader, []string{":method"}, values("GET"), values("PUT")},
	{policy.FieldRequestPrincipal, nil, values("https://idp.example.com/ann", "https://idp.example.com/a*", "https://idp.example.com/*", "*/ann", "*.com/ann", "*nn", "https*", "*"),
		values("https://idp.example.com/an", "https://idp.example.com/b*", "https://idp.*", "https://idp.example.com", "*.com/an", "*om")},
	{policy.FieldAudience, nil, values("orders", "bills", "ord*", "*lls", "*"), values("order", "rd*", "*ord")},
	{policy.FieldPresenter, nil, values("portal", "por*", "*tal", "*"), values("porta", "tal*", "*por")},
	{policy.FieldClaim, []string{"groups"}, values("staff", "st*", "*ff", "*"), values("3", "staf", "ff*", "*st")},
	{policy.FieldClaim, []string{"realm", "role"}, values("admin", "ad*", "*min", "*"), values("user", "role")},
	{policy.FieldClaim, []string{"n"}, nil, values("7", "*")},
	{policy.FieldClaim, []string{"realm"}, nil, values("admin", "*")},
	{policy.FieldClaim, []string{"sub", "x"}, nil, values("ann", "*")},
}

func templates(text ...string) []policy.Value {
	var out []policy.Value
	for _, x := range text {
		out = append(out, policy.Value{Type: policy.Template, Text: x})
	}
	return out
}

// TestFields checks every field and match type, plain and negated, in from, to and when. Each rule is tested alone and
// among enough other rules to make the evaluator use its index.
func TestFields(t *testing.T) {
	q := request(t)
	many := make([]policy.Value, 20)
	for i := range many {
		many[i] = policy.Value{Type: policy.Exact, Text: string(rune('A'+i)) + "/!"}
	}
	places := map[string]func(policy.Match) policy.Rule{
		"from": func(m policy.Match) policy.Rule { return policy.Rule{From: []policy.Clause{{m}}} },
		"to":   func(m policy.Match) policy.Rule { return policy.Rule{To: []policy.Clause{{m}}} },
		"when": func(m policy.Match) policy.Rule { return policy.Rule{When: policy.Clause{m}} },
	}
	check := func(field policy.Field, key []string, v policy.Value, fits bool) {
		for place, rule := range places {
			for _, among := range []bool{false, true} {
				for _, negated := range []bool{false, true} {
					m := policy.Match{Field: field, Key: key, Values: []policy.Value{v}}
					if negated {
						m.Values, m.Not = nil, m.Values
					}
					rules := []policy.Rule{rule(m)}
					if among { // add rules that never match but are indexed by the same field
						for i := range 20 {
							other := m
							other.Values = []policy.Value{v}
							other.Not = nil
							if v.Type == policy.Exact {
								other.Values = slices.Concat([]policy.Value{v}, many[:i])
							}
							r := rule(other)
							r.When = append(r.When, policy.Match{Field: policy.FieldPort, Values: ports(1)})
							rules = append(rules, r)
						}
					}
					allow := effective(t, set(authz(policy.Allow, "p", rules...))).Decide(q)
					deny := effective(t, set(authz(policy.Deny, "p", rules...))).Decide(q)
					if want := fits != negated; (allow.Outcome == policy.Allowed) != want || (deny.Outcome == policy.Denied) != want {
						t.Errorf("%s%v in %s, value %+v, negated %v, among others %v: ALLOW gives %s, DENY %s; the match should be %v", field, key, place, v, negated, among,
							allow.Outcome, deny.Outcome, want)
					}
				}
			}
		}
	}
	for _, c := range fieldCases {
		for _, v := range c.fit {
			check(c.field, c.key, v, true)
		}
		for _, v := range c.miss {
			check(c.field, c.key, v, false)
		}
	}
}

// TestAbsentFitsNothing checks that a field missing from the query matches no value, and so matches every negated
// value. This covers plaintext peers and requests without a token.
func TestAbsentFitsNothing(t *testing.T) {
	q := policy.Query{Capability: policy.HTTP, Request: &policy.Request{}}
	for _, c := range fieldCases {
		if c.field == policy.FieldPort || (len(c.key) > 0 && c.key[0] == ":method") {
			continue
		}
		for _, v := range slices.Concat(c.fit, c.miss) {
			m := policy.Match{Field: c.field, Key: c.key, Values: []policy.Value{v}}
			if d := effective(t, set(authz(policy.Allow, "p", policy.Rule{When: policy.Clause{m}}))).Decide(q); d.Outcome != policy.Denied {
				t.Errorf("%s %+v fits what is not there", c.field, v)
			}
			m.Values, m.Not = nil, m.Values
			if d := effective(t, set(authz(policy.Allow, "p", policy.Rule{When: policy.Clause{m}}))).Decide(q); d.Outcome != policy.Allowed {
				t.Errorf("not %s %+v does not match what is not there", c.field, v)
			}
		}
	}
}

// TestOddIDs checks that the namespace and service account of an ID that is not of the form /ns/NS/sa/SA match as in
// Envoy's regular expressions, and that such an ID matches neither for ztunnel.
func TestOddIDs(t *testing.T) {
	account := func(ns, name string) policy.Match {
		return policy.Match{Field: policy.FieldServiceAccount, Values: values(ns + "/" + name)}
	}
	namespace := func(p string) policy.Match {
		return policy.Match{Field: policy.FieldNamespace, Values: values(p)}
	}
	for _, c := range []struct {
		id    string
		match policy.Match
		fits  bool
	}{
		{"spiffe://td/region/x/ns/shop/sa/web", namespace("shop"), true},
		{"spiffe://td/region/x/ns/shop/sa/web", account("shop", "web"), true},
		{"spiffe://td/ns/shop/pod/p/sa/web/c/1", account("shop", "web"), true},
		{"spiffe://td/ns/shop/pod/p/sa/web/c/1", account("shop", "p"), false},
		{"spiffe://td/ns/shop", namespace("shop"), false},
		{"spiffe://td/ns/shop", namespace("*"), false},
		{"spiffe://td/sa/web/ns/shop/x", account("shop", "web"), false},
		{"spiffe://td/ns/ns/sa/web", namespace("ns"), true},
		{"spiffe://td/ns/ns/sa/web", namespace("sa"), true}, // as in Envoy: the ID contains "/ns/sa/"
		{"spiffe://td/ns/a/ns/shop/sa/web", namespace("shop"), true},
		{"spiffe://td/ns/a/ns/shop/sa/web", account("shop", "web"), true},
		{"spiffe://td/ns/a/ns/shop/sa/web", account("a", "web"), true},
		{"spiffe://td/ns/ns/ns/shop/sa/web", account("shop", "web"), true},
		{"spiffe://td/ns/shop/sa/sa/web", account("shop", "web"), true},
		{"spiffe://td/ns/shop/sa/sa/web", account("shop", "sa"), true},
		{"spiffe://ns/shop/sa/web", namespace("shop"), false}, // the trust domain is not a path segment
	} {
		for _, many := range []int{0, 20} {
			rules := []policy.Rule{{When: policy.Clause{c.match}}}
			for range many {
				rules = append(rules, policy.Rule{When: policy.Clause{namespace("none")}}, policy.Rule{When: policy.Clause{account("none", "none")}})
			}
			e := effective(t, set(authz(policy.Allow, "p", rules...)))
			d := e.Decide(policy.Query{Capability: policy.TCP, Peer: policy.Peer{ID: id(t, c.id)}})
			if (d.Outcome == policy.Allowed) != c.fits {
				t.Errorf("%s %v %+v among %d: %s", c.id, c.match.Key, c.match.Values, many, d.Outcome)
			}
			d = e.Decide(policy.Query{Capability: policy.Ztunnel, Peer: policy.Peer{ID: id(t, c.id)}})
			if _, _, workload := id(t, c.id).Workload(); !workload && d.Outcome == policy.Allowed {
				t.Errorf("%s: ztunnel finds a namespace", c.id)
			}
		}
	}
}
