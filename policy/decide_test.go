package policy_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

// everything is a rule that matches everything.
var everything = policy.Rule{}

func on(field policy.Field, pattern ...string) policy.Match {
	return policy.Match{Field: field, Values: values(pattern...)}
}

func from(m ...policy.Match) policy.Rule { return policy.Rule{From: []policy.Clause{m}} }
func to(m ...policy.Match) policy.Rule   { return policy.Rule{To: []policy.Clause{m}} }

func custom(name, provider string, rules ...policy.Rule) *policy.Authorization {
	a := authz(policy.Custom, name, rules...)
	a.Provider = provider
	return a
}

func dry(a *policy.Authorization) *policy.Authorization { a.DryRun = true; return a }

func broken(name string) *policy.Authorization {
	a := authz(policy.Allow, name)
	a.Broken = "spec.rules[0].from[0].source.principal: unknown field"
	return a
}

// TestOrder checks the evaluation order: mTLS, CUSTOM, JWT, DENY, ALLOW. If several rules match, the first by policy
// name and rule index decides.
func TestOrder(t *testing.T) {
	grpc := map[string]policy.Provider{"a": {Type: "grpc", Service: "x", Port: 9000}, "b": {Type: "grpc", Service: "y", Port: 9000}, "bad": {Type: "grpc", Invalid: "it has no port"}}
	get := to(on(policy.FieldMethod, "GET"))
	post := to(on(policy.FieldMethod, "POST"))
	for _, c := range []struct {
		name     string
		policies []*policy.Authorization
		change   func(*policy.Set, *policy.Query)
		want     policy.Outcome
		policy   string
		rule     int
	}{
		{"no policy", nil, nil, policy.Allowed, "", -1},
		{"allow-nothing", []*policy.Authorization{authz(policy.Allow, "p")}, nil, policy.Denied, "", -1},
		{"allow-all", []*policy.Authorization{authz(policy.Allow, "p", everything)}, nil, policy.Allowed, "p", 0},
		{"deny-all", []*policy.Authorization{authz(policy.Deny, "d", everything), authz(policy.Allow, "p", everything)}, nil, policy.Denied, "d", 0},
		{"no rule is never", []*policy.Authorization{authz(policy.Deny, "d")}, nil, policy.Allowed, "", -1},
		{"second rule", []*policy.Authorization{authz(policy.Allow, "p", post, get)}, nil, policy.Allowed, "p", 1},
		{"first by name", []*policy.Authorization{authz(policy.Allow, "b", get), authz(policy.Allow, "a", post, get)}, nil, policy.Allowed, "a", 1},
		{"no DENY matches", []*policy.Authorization{authz(policy.Deny, "d", post)}, nil, policy.Allowed, "", -1},
		{"audit decides nothing", []*policy.Authorization{authz(policy.Audit, "u", everything)}, nil, policy.Allowed, "", -1},
		{"dry DENY", []*policy.Authorization{dry(authz(policy.Deny, "d", everything))}, nil, policy.Allowed, "", -1},
		{"dry ALLOW is not there", []*policy.Authorization{dry(authz(policy.Allow, "p"))}, nil, policy.Allowed, "", -1},
		{"from and to and when", []*policy.Authorization{authz(policy.Allow, "p", policy.Rule{From: []policy.Clause{{on(policy.FieldNamespace, "shop")}},
			To: []policy.Clause{{on(policy.FieldMethod, "GET")}}, When: policy.Clause{on(policy.FieldHost, "other")}})}, nil, policy.Denied, "", -1},
		{"one of from", []*policy.Authorization{authz(policy.Allow, "p", policy.Rule{From: []policy.Clause{{on(policy.FieldNamespace, "x")}, {on(policy.FieldNamespace, "shop")}}})}, nil, policy.Allowed, "p", 0},
		{"all of a clause", []*policy.Authorization{authz(policy.Allow, "p", from(on(policy.FieldNamespace, "shop"), on(policy.FieldPrincipal, "x")))}, nil, policy.Denied, "", -1},

		{"custom asks", []*policy.Authorization{custom("c", "a", get)}, nil, policy.NeedsExternal, "c", 0},
		{"custom, DENY", []*policy.Authorization{custom("c", "a", get), authz(policy.Deny, "d", get)}, nil, policy.Denied, "d", 0},
		{"custom, no ALLOW matches", []*policy.Authorization{custom("c", "a", get), authz(policy.Allow, "p", post)}, nil, policy.Denied, "", -1},
		{"custom says no", []*policy.Authorization{custom("c", "a", get), authz(policy.Deny, "d", get)}, func(_ *policy.Set, q *policy.Query) { q.External = policy.ExternalDenies }, policy.Denied, "c", 0},
		{"custom says yes", []*policy.Authorization{custom("c", "a", get)}, func(_ *policy.Set, q *policy.Query) { q.External = policy.ExternalAllows }, policy.Allowed, "", -1},
		{"custom is no ALLOW", []*policy.Authorization{custom("c", "a", get), authz(policy.Allow, "p", post)}, func(_ *policy.Set, q *policy.Query) { q.External = policy.ExternalAllows }, policy.Denied, "", -1},
		{"custom does not match", []*policy.Authorization{custom("c", "a", post)}, func(_ *policy.Set, q *policy.Query) { q.External = policy.ExternalDenies }, policy.Allowed, "", -1},
		{"custom dry", []*policy.Authorization{dry(custom("c", "a", get))}, nil, policy.Allowed, "", -1},
		{"provider not there", []*policy.Authorization{custom("c", "none", get)}, nil, policy.Denied, "c", 0},
		{"provider not there, no match", []*policy.Authorization{custom("c", "none", post)}, nil, policy.Allowed, "", -1},
		{"provider invalid", []*policy.Authorization{custom("c", "bad", get)}, nil, policy.Denied, "c", 0},
		{"two providers", []*policy.Authorization{custom("c", "a", get), custom("e", "b", post)}, nil, policy.Denied, "c", 0},
		{"two providers, allowed", []*policy.Authorization{custom("c", "a", get), custom("e", "b", post)}, func(s *policy.Set, _ *policy.Query) { s.Mesh.SeveralProviders = true }, policy.NeedsExternal, "c", 0},

		{"bad token", []*policy.Authorization{authz(policy.Deny, "d", everything)}, func(s *policy.Set, q *policy.Query) {
			s.Requests = []*policy.RequestAuthentication{{Ref: policy.Ref{Kind: "RequestAuthentication", Namespace: "shop", Name: "jwt"}, Rules: []policy.JWTRule{{Issuer: "i"}}}}
			q.Request.BadToken = "expired"
		}, policy.Denied, "jwt", -1},
		{"STRICT, plain text", []*policy.Authorization{authz(policy.Allow, "p", everything)}, func(s *policy.Set, q *policy.Query) {
			s.Peer = policy.PeerModes{Mode: policy.Strict, From: &policy.Ref{Name: "mtls"}}
			q.Peer = policy.Peer{}
		}, policy.Denied, "mtls", -1},
		{"STRICT, mTLS", nil, func(s *policy.Set, _ *policy.Query) { s.Peer.Mode = policy.Strict }, policy.Allowed, "", -1},
		{"STRICT on the port", nil, func(s *policy.Set, q *policy.Query) {
			s.Peer.Ports = map[uint16]policy.Mode{8080: policy.Strict}
			s.Peer.PortsFrom = &policy.Ref{Name: "ports"}
			q.Peer = policy.Peer{}
		}, policy.Denied, "ports", -1},
		{"DISABLE, mTLS", nil, func(s *policy.Set, _ *policy.Query) {
			s.Peer = policy.PeerModes{Mode: policy.Disable, From: &policy.Ref{Name: "off"}}
		}, policy.Denied, "off", -1},
		{"path of a 400", nil, func(_ *policy.Set, q *policy.Query) { q.Request.Path = "/a%00" }, policy.Denied, "", -1},
		{"path of a 400, not normalised", nil, func(s *policy.Set, q *policy.Query) {
			q.Request.Path = "/a%00"
			s.Mesh.Paths = policy.PathNone
		}, policy.Allowed, "", -1},
	} {
		s := set(c.policies...)
		q := request(t)
		s.Mesh.Providers = grpc
		if c.change != nil {
			c.change(s, &q)
		}
		d := effective(t, s).Decide(q)
		name := ""
		if d.Policy != nil {
			name = d.Policy.Name
		}
		if d.Outcome != c.want || name != c.policy || d.Rule != c.rule || d.Why == "" {
			t.Errorf("%s: %+v by %q; want %s by %q, rule %d", c.name, d, name, c.want, c.policy, c.rule)
		}
		if x := effective(t, s).Explain(q); (x.Decision != d && (x.Decision.Outcome != d.Outcome || x.Decision.Rule != d.Rule)) || x.Why == "" {
			t.Errorf("%s: Explain says %+v", c.name, x)
		}
	}
}

// With mTLS disabled, a TCP client that speaks it is accepted, but has no identity. ztunnel does not support DISABLE.
func TestTCPDisabled(t *testing.T) {
	s := set(authz(policy.Allow, "p", from(on(policy.FieldPrincipal, "*"))))
	s.Peer.Mode = policy.Disable
	q := request(t)
	for c, want := range map[policy.Capability]policy.Outcome{policy.TCP: policy.Denied, policy.Ztunnel: policy.Allowed} {
		q.Capability = c
		if effective(t, s).Decide(q).Outcome != want {
			t.Errorf("%s: %+v", c, effective(t, s).Decide(q))
		}
	}
}

// An invalid object without an earlier valid version denies everything on its target, for any action and enforcer, and
// also in a dry run.
func TestD26_BrokenDenies(t *testing.T) {
	for _, c := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
		for _, compat := range []string{"", policy.CompatIstio} {
			for _, action := range []policy.Action{policy.Allow, policy.Deny, policy.Audit, policy.Custom} {
				b := broken("b")
				b.Action = action
				b.DryRun = true
				b.Provider = "none"
				s := set(b, authz(policy.Allow, "p", everything))
				s.Mesh.Compat = compat
				q := request(t)
				q.Capability = c
				d := effective(t, s).Decide(q)
				if d.Outcome != policy.Denied || d.Policy.Name != "b" || d.Rule != -1 || !strings.Contains(d.Why, "unknown field") {
					t.Errorf("%s, %s: %+v", c, action, d)
				}
				projections, _ := effective(t, s).For(c)
				if v := projections[0]; v.Action != policy.Deny || v.DryRun || len(v.Rules) != 1 || v.Instead == "" {
					t.Errorf("%s, %s: compilers see %+v", c, action, v)
				}
			}
		}
	}
}

// TestD27_Capabilities checks rules with a field that the enforcer cannot see. An ALLOW rule never matches; other rules
// ignore the field, and so match more.
func TestD27_Capabilities(t *testing.T) {
	header := policy.Match{Field: policy.FieldHeader, Key: []string{"x"}, Values: values("y"), At: "spec.rules[0].when[0].values"}
	method := on(policy.FieldMethod, "DELETE")
	sni := on(policy.FieldSNI, "none")
	for _, c := range []struct {
		name       string
		capability policy.Capability
		compat     string
		policy     *policy.Authorization
		want       policy.Outcome
		problem    string
	}{
		{"HTTP sees all", policy.HTTP, "", authz(policy.Deny, "p", to(method)), policy.Allowed, ""},
		{"ALLOW of HTTP on TCP", policy.TCP, "", authz(policy.Allow, "p", policy.Rule{When: policy.Clause{header}}), policy.Denied, "spec.rules[0].when[0].values: a TCP port cannot see header: the ALLOW rule never matches"},
		{"ALLOW, other rule", policy.TCP, "", authz(policy.Allow, "p", to(method), from(on(policy.FieldNamespace, "shop"))), policy.Allowed, "spec.rules[0]: a TCP port cannot see method"},
		{"ALLOW, one entry of from", policy.TCP, "", authz(policy.Allow, "p", policy.Rule{From: []policy.Clause{{on(policy.FieldNamespace, "shop")}, {on(policy.FieldRequestPrincipal, "*")}}}), policy.Denied, "cannot see requestPrincipal"},
		{"ALLOW, Not", policy.TCP, "", authz(policy.Allow, "p", to(policy.Match{Field: policy.FieldPath, Not: values("/admin")})), policy.Denied, "cannot see path"},
		{"DENY of HTTP denies all of TCP", policy.TCP, "", authz(policy.Deny, "p", to(method)), policy.Denied, "the field is ignored, so the DENY policy matches more"},
		{"DENY, field beside", policy.TCP, "", authz(policy.Deny, "p", from(on(policy.FieldNamespace, "other"), on(policy.FieldRequestPrincipal, "*"))), policy.Allowed, "cannot see requestPrincipal"},
		{"DENY, SNI on TCP", policy.TCP, "", authz(policy.Deny, "p", policy.Rule{When: policy.Clause{sni}}), policy.Allowed, ""},
		{"DENY, SNI in ztunnel", policy.Ztunnel, "", authz(policy.Deny, "p", policy.Rule{When: policy.Clause{sni}}), policy.Denied, "ztunnel cannot see sni"},
		{"DENY, remote address in ztunnel", policy.Ztunnel, "", authz(policy.Deny, "p", from(policy.Match{Field: policy.FieldRemoteIP, Values: networks("1.2.3.4/32")})), policy.Denied, "ztunnel cannot see remoteIP"},
		{"ALLOW, trust domain in ztunnel", policy.Ztunnel, "", authz(policy.Allow, "p", from(on(policy.FieldTrustDomain, "cluster.local"))), policy.Allowed, ""},
		{"DENY, trust domain in ztunnel", policy.Ztunnel, "", authz(policy.Deny, "p", from(on(policy.FieldTrustDomain, "evil"))), policy.Allowed, ""},
		{"DENY, end of a trust domain in ztunnel", policy.Ztunnel, "", authz(policy.Deny, "p", from(on(policy.FieldTrustDomain, "*.local"))), policy.Denied, ""},
		{"AUDIT in ztunnel", policy.Ztunnel, "", authz(policy.Audit, "p", everything), policy.Allowed, "ztunnel does not support AUDIT"},
		{"CUSTOM in ztunnel", policy.Ztunnel, "", custom("p", "a", from(on(policy.FieldNamespace, "shop"))), policy.Denied, "that match the policy are denied there"},
		{"CUSTOM in ztunnel, no match", policy.Ztunnel, "", custom("p", "a", from(on(policy.FieldNamespace, "other"))), policy.Allowed, "that match the policy are denied there"},
		{"CUSTOM of HTTP on TCP", policy.TCP, "", custom("p", "a", to(method)), policy.NeedsExternal, "the field is ignored"},
		{"compat: DENY without a visible field", policy.Ztunnel, "istio", authz(policy.Deny, "p", to(method)), policy.Denied, "the field is ignored"},
		{"compat: when beside", policy.Ztunnel, "istio", authz(policy.Deny, "p", policy.Rule{When: policy.Clause{on(policy.FieldNamespace, "shop"), sni}}), policy.Denied, "the field is ignored"},
		{"compat: field beside", policy.Ztunnel, "istio", authz(policy.Deny, "p", from(on(policy.FieldNamespace, "other"), on(policy.FieldRequestPrincipal, "x"))), policy.Allowed, "the field is ignored"},
		{"compat on TCP", policy.TCP, "istio", authz(policy.Deny, "p", to(method)), policy.Denied, "the field is ignored"},
	} {
		s := set(c.policy)
		q := request(t)
		s.Mesh.Compat = c.compat
		s.Mesh.Providers = map[string]policy.Provider{"a": {Type: "agent"}}
		q.Capability = c.capability
		e := effective(t, s)
		if d := e.Decide(q); d.Outcome != c.want {
			t.Errorf("%s: %+v; want %s", c.name, d, c.want)
		}
		_, problems := e.For(c.capability)
		all := fmt.Sprint(problems)
		if (c.problem == "" && len(problems) > 0) || !strings.Contains(all, c.problem) {
			t.Errorf("%s: problems %v; want %q", c.name, problems, c.problem)
		}
		if x := e.Explain(q); len(x.Problems) != len(problems) {
			t.Errorf("%s: Explain does not tell %v", c.name, problems)
		}
	}
}

// TestHTTPProviderOnTCP checks that a CUSTOM policy with an HTTP provider denies matching TCP connections, since such a
// provider cannot authorize them.
func TestHTTPProviderOnTCP(t *testing.T) {
	s := set(custom("c", "web", from(on(policy.FieldNamespace, "shop"))))
	q := request(t)
	s.Mesh.Providers = map[string]policy.Provider{"web": {Type: "http", Service: "x", Port: 80}}
	e := effective(t, s)
	if d := e.Decide(q); d.Outcome != policy.NeedsExternal {
		t.Errorf("HTTP: %+v", d)
	}
	q.Capability = policy.TCP
	if e.Decide(q).Outcome != policy.Denied || !strings.Contains(e.Decide(q).Why, "type http") {
		t.Errorf("TCP: %+v", e.Decide(q))
	}
}

// TestUntrustedDomainsInZtunnel checks that in ztunnel a suffix pattern matches only known trust domains, because it is
// expanded into a list of them. Envoy matches the suffix directly.
func TestUntrustedDomainsInZtunnel(t *testing.T) {
	for _, c := range []struct {
		capability policy.Capability
		pattern    string
		id         string
		fits       bool
	}{
		{policy.Ztunnel, "*.evil", "spiffe://cluster.local.evil/ns/a/sa/b", false},
		{policy.Ztunnel, "*.evil", "spiffe://foreign.evil/ns/a/sa/b", true},
		{policy.Ztunnel, "cluster*", "spiffe://cluster.local.evil/ns/a/sa/b", true},
		{policy.Ztunnel, "*", "spiffe://cluster.local.evil/ns/a/sa/b", true},
		{policy.TCP, "*.evil", "spiffe://cluster.local.evil/ns/a/sa/b", true},
	} {
		s := set(authz(policy.Deny, "p", from(on(policy.FieldTrustDomain, c.pattern))))
		q := request(t)
		s.Mesh.Federated = []string{"foreign.evil"}
		q.Capability = c.capability
		q.Peer.ID = id(t, c.id)
		if d := effective(t, s).Decide(q); (d.Outcome == policy.Denied) != c.fits {
			t.Errorf("%+v: %s", c, d.Outcome)
		}
	}
}

// TestRuleNumbers checks that a rule keeps its original index when earlier rules are dropped.
func TestRuleNumbers(t *testing.T) {
	s := set(authz(policy.Allow, "p", to(on(policy.FieldMethod, "GET")), from(on(policy.FieldNamespace, "shop"))))
	q := request(t)
	q.Capability = policy.TCP
	if d := effective(t, s).Decide(q); d.Rule != 1 {
		t.Errorf("%+v; want rule 1", d)
	}
	if v, _ := effective(t, s).For(policy.TCP); len(v[0].Rules) != 1 || v[0].Rules[0].Index != 1 || len(v[0].Authorization.Rules) != 2 {
		t.Errorf("%+v", v[0])
	}
}

// TestAliases checks that a principal or an exact trust domain also matches under the local trust domain's aliases, for
// every enforcer, and that an alias cannot also be federated.
func TestAliases(t *testing.T) {
	for _, c := range []struct {
		match policy.Match
		id    string
		fits  bool
	}{
		{on(policy.FieldPrincipal, "old-td/ns/shop/sa/web"), "spiffe://new-td/ns/shop/sa/web", true},
		{on(policy.FieldPrincipal, "cluster.local/ns/shop/sa/web"), "spiffe://new-td/ns/shop/sa/web", true},
		{on(policy.FieldPrincipal, "new-td/ns/shop/sa/*"), "spiffe://old-td/ns/shop/sa/web", true},
		{on(policy.FieldPrincipal, "other/ns/shop/sa/web"), "spiffe://new-td/ns/shop/sa/web", false},
		{on(policy.FieldPrincipal, "old-td/ns/shop/sa/web"), "spiffe://other/ns/shop/sa/web", false},
		{on(policy.FieldTrustDomain, "old-td"), "spiffe://new-td/ns/shop/sa/web", true},
		{on(policy.FieldTrustDomain, "cluster.local"), "spiffe://new-td/ns/shop/sa/web", false},
		{on(policy.FieldTrustDomain, "old*"), "spiffe://new-td/ns/shop/sa/web", false},
	} {
		for _, capability := range []policy.Capability{policy.HTTP, policy.TCP, policy.Ztunnel} {
			s := set(authz(policy.Allow, "p", from(c.match)))
			q := request(t)
			s.Mesh.TrustDomains = []string{"new-td", "old-td"}
			q.Capability = capability
			q.Peer.ID = id(t, c.id)
			if d := effective(t, s).Decide(q); (d.Outcome == policy.Allowed) != c.fits {
				t.Errorf("%s: %+v and %s: %s", capability, c.match.Values, c.id, d.Outcome)
			}
			c := c
			c.match.Values, c.match.Not = nil, c.match.Values
			s.Authorizations[0].Rules = []policy.Rule{from(c.match)}
			if d := effective(t, s).Decide(q); (d.Outcome == policy.Allowed) == c.fits {
				t.Errorf("%s: not %+v and %s: %s", capability, c.match.Not, c.id, d.Outcome)
			}
		}
	}
	s := set()
	s.Mesh.TrustDomains = []string{"a", "b"}
	s.Mesh.Federated = []string{"b"}
	if _, err := policy.NewEffective(s); err == nil || !strings.Contains(err.Error(), "federated") {
		t.Errorf("an alias that is federated, too: %v (D24)", err)
	}
}

// TestIndexDecidesAsALinearSearch checks on random policy sets and requests that the indexed lookup gives the same
// outcome, policy and rule as a linear scan.
func TestIndexDecidesAsALinearSearch(t *testing.T) {
	rng := rand.New(rand.NewPCG(8, 27))
	pick := func(from ...string) string { return from[rng.IntN(len(from))] }
	ids := []string{"spiffe://td/ns/a/sa/x", "spiffe://td/ns/b/sa/y", "spiffe://td/ns/ns/sa/x", "spiffe://old/ns/a/sa/x", "spiffe://td/v/1/ns/a/sa/x/z"}
	match := func() policy.Match {
		var m policy.Match
		switch rng.IntN(11) {
		case 7:
			m = policy.Match{Field: policy.FieldHeader, Key: []string{pick("X-A", "x-b")}, Values: values(pick("1", "1,2", "1*", "*2", "*"))}
		case 8:
			m = on(policy.FieldSNI, pick("h.io", "*.io", "x"))
		case 9:
			m = policy.Match{Field: policy.FieldSourceIP, Values: networks(pick("10.0.0.1/32", "10.0.0.0/30", "0.0.0.0/0", "::/0", "fd00::/8"))}
		case 10:
			m = policy.Match{Field: policy.FieldRemoteIP, Values: networks(pick("10.0.0.2/31", "fd00::1/128"))}
		case 0:
			m = on(policy.FieldPrincipal, pick("td/ns/a/sa/x", "td/ns/b/sa/y", "td/ns/*", "*/x", "*", "old/ns/a/sa/x"))
		case 1:
			m = on(policy.FieldNamespace, pick("a", "b", "sa", "ns", "*a", "b*", "*"))
		case 2:
			m = policy.Match{Field: policy.FieldServiceAccount, Values: values(pick("a", "b", "ns")+"/"+pick("x", "y", "sa"), pick("a", "b", "ns")+"/"+pick("x", "y", "sa"))}
		case 3:
			m = on(policy.FieldPath, pick("/p", "/p/q", "/p*", "*/q", "*"))
		case 4:
			m = on(policy.FieldHost, pick("h.io", "H.io", "*.io", "h*", "*"))
		case 5:
			m = policy.Match{Field: policy.FieldPort, Values: ports(uint16(80+rng.IntN(3)), 99)}
		case 6:
			m = on(policy.FieldMethod, pick("GET", "PUT"))
		}
		if rng.IntN(6) == 0 {
			m.Values, m.Not = nil, m.Values
		}
		return m
	}
	clause := func() (c policy.Clause) {
		for range 1 + rng.IntN(2) {
			c = append(c, match())
		}
		return c
	}
	outcomes := make(map[policy.Outcome]int)
	for range 150 {
		var policies []*policy.Authorization
		for i := range 12 {
			action := policy.Allow
			if i%3 == 0 {
				action = policy.Deny
			}
			a := authz(action, fmt.Sprintf("p%02d", i))
			for range 3 {
				r := policy.Rule{From: []policy.Clause{clause()}, When: clause()}
				if rng.IntN(2) == 0 {
					r = policy.Rule{From: []policy.Clause{clause(), clause()}, To: []policy.Clause{clause()}}
				}
				if action == policy.Deny {
					r.When = append(r.When, clause()...)
				}
				a.Rules = append(a.Rules, r)
			}
			policies = append(policies, a)
		}
		s := set(policies...)
		s.Mesh.TrustDomains = []string{"td", "old"}
		e := effective(t, s)
		for range 50 {
			q := policy.Query{Capability: policy.HTTP, Destination: netip.AddrPortFrom(netip.Addr{}, uint16(80+rng.IntN(3))),
				Request: &policy.Request{Method: pick("GET", "PUT"), Host: pick("h.io", "H.IO", "x"), Path: pick("/p", "/p/q", "/z", "/z/../p")}}
			q.Peer.ServerName = pick("", "h.io", "y")
			q.Peer.Source = netip.MustParseAddr(pick("10.0.0.1", "10.0.0.2", "10.0.0.9", "fd00::1", "::ffff:10.0.0.1"))
			q.Request.Headers = map[string][]string{"x-a": {"1"}, "x-b": {"1", "2"}}
			if i := rng.IntN(len(ids) + 1); i < len(ids) {
				q.Peer.ID = id(t, ids[i])
			}
			d := e.Decide(q)
			x := e.Explain(q)
			outcomes[d.Outcome]++
			want := linear(x)
			if d.Outcome != want.Outcome || d.Rule != want.Rule || (d.Policy == nil) != (want.Policy == nil) || (d.Policy != nil && *d.Policy != *want.Policy) {
				t.Fatalf("%+v %+v: decided %+v; one by one it is %+v", q.Peer, *q.Request, d, want)
			}
		}
	}
	if outcomes[policy.Allowed] < 1000 || outcomes[policy.Denied] < 1000 {
		t.Errorf("%v: the requests should be decided in both ways", outcomes)
	}
}

// linear derives the decision from a trace, in which each rule was evaluated separately.
func linear(x policy.Trace) policy.Decision {
	allows := 0
	for _, tried := range x.Tried {
		switch {
		case tried.Action == policy.Allow && tried.Matched:
			return policy.Decision{Outcome: policy.Allowed, Policy: &tried.Policy, Rule: tried.Rule}
		case tried.Action == policy.Deny && tried.Matched:
			return policy.Decision{Outcome: policy.Denied, Policy: &tried.Policy, Rule: tried.Rule}
		case tried.Action == policy.Allow:
			allows++
		}
	}
	if allows > 0 {
		return policy.Decision{Outcome: policy.Denied, Rule: -1}
	}
	return policy.Decision{Outcome: policy.Allowed, Rule: -1}
}

// TestDecideAllocatesNothing checks that Decide does not allocate on a set of many indexed rules, for two different
// peers.
func TestDecideAllocatesNothing(t *testing.T) {
	var policies []*policy.Authorization
	for i := range 100 {
		policies = append(policies, authz(policy.Allow, fmt.Sprintf("p%03d", i), policy.Rule{From: []policy.Clause{{on(policy.FieldPrincipal, fmt.Sprintf("cluster.local/ns/n%d/sa/web", i))}},
			To: []policy.Clause{{on(policy.FieldMethod, "GET"), on(policy.FieldPath, "/v1/*"), on(policy.FieldHost, "api.example.com")}}, When: policy.Clause{
				{Field: policy.FieldHeader, Key: []string{":authority"}, Values: values("*")}, {Field: policy.FieldHeader, Key: []string{"x-user"}, Values: values("bob")}}}))
	}
	policies = append(policies, authz(policy.Deny, "z", from(policy.Match{Field: policy.FieldNamespace, Not: values("shop")})))
	e := effective(t, set(policies...))
	q := request(t)
	// Use lowercase names, since case folding would allocate.
	q.Request.Host = "api.example.com"
	q.Peer.ServerName = "api.example.com"
	for _, peer := range []string{"spiffe://cluster.local/ns/n50/sa/web", "spiffe://cluster.local/ns/shop/sa/web"} {
		q.Peer.ID = id(t, peer)
		if n := testing.AllocsPerRun(100, func() { e.Decide(q) }); n != 0 {
			t.Errorf("%s: a decision allocates %v times", peer, n)
		}
	}
}

func TestEffectiveIsBounded(t *testing.T) {
	s := set()
	for i := range 20 {
		s.Mesh.TrustDomains = append(s.Mesh.TrustDomains, fmt.Sprintf("td%d", i))
	}
	var many []policy.Value
	for i := range 60_000 {
		many = append(many, policy.Value{Type: policy.Exact, Text: fmt.Sprintf("td0/ns/n/sa/%d", i)})
	}
	s.Authorizations = []*policy.Authorization{authz(policy.Deny, "p", from(policy.Match{Field: policy.FieldPrincipal, Values: many}))}
	if _, err := policy.NewEffective(s); err == nil || !strings.Contains(err.Error(), "shop/p") {
		t.Errorf("1.2 million values: %v", err)
	}
}
