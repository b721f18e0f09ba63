package policy_test

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// matchOf returns a match on a field or a header. A pattern after "!" is excluded.
func matchOf(attribute, patterns string) policy.Match {
	m := policy.Match{Field: policy.Field(attribute)}
	if name, header := strings.CutPrefix(attribute, "header "); header {
		m = policy.Match{Field: policy.FieldHeader, Key: []string{name}}
	}
	for pattern := range strings.FieldsSeq(patterns) {
		if text, excluded := strings.CutPrefix(pattern, "!"); excluded {
			m.Not = append(m.Not, policy.StringValue(text))
		} else {
			m.Values = append(m.Values, policy.StringValue(pattern))
		}
	}
	return m
}

// The property tests of test/agreement cover the spellings that a restriction must match. These are its limits.
func TestSpellingsRestrictNothingElseAndGrantNothingMore(t *testing.T) {
	const deny, allow = policy.Deny, policy.Allow
	for _, c := range []struct {
		at                                   string
		action                               policy.Action
		attribute, patterns, denied, allowed string
	}{
		{"", deny, "host", "a.example", "a.example: a.example.:x", "a.example.org xa.example a.examples b:a.example a"},
		{"", deny, "host", "*.example", "a.example.:1", "example a.example.org:1"},
		{"", deny, "host", "a.example:9090", "a.example a.example:80", "b.example:9090"},
		{"", deny, "host", "*:9090", "a.example:9090", "a.example a.example:80"},
		{"", deny, "host", "a.*", "A.example:1", "a ab.example"},
		{"", deny, "host", "[::1]", "[::1] [::1]:80", "[::1:2] [::10]"},
		{"", deny, "host", "[::1]:80", "[::1] [::1]:81", "[::2]:80"},
		{"", deny, "host", "[2001:db8:*", "[2001:db8::1]:80", "[2001:db9::1]"},
		{"", deny, "host", "!a.example", "b.example a.example:1 a.example.", "a.example A.example"},
		{"", deny, "host", "* !a.example", "b.example a.example:1", "a.example"},
		{"", deny, "host", "*.example !www.example", "a.example:1 a.example.", "www.example WWW.example:8080 www.example."},
		{"", deny, "header host", "*.example !www.example", "A.example:1", "www.example www.example:8080"},
		{"", deny, "host", "*.example !www.example:1", "www.example www.example:2", "www.example:1"},
		{"gateway", deny, "host", "*.example !www.example", "a.example:1 www.example:1", "www.example"},
		{"", allow, "host", "a.example", "a.example:1 a.example.", "a.example A.example"},
		{"", allow, "header host", "a.example", "A.example a.example:1", "a.example"},
		{"", allow, "method", "GET", "get Get", "GET"},
		{"", allow, "header :method", "GET", "get", "GET"},
		{"", deny, "method", "!GET", "get DELETE", "GET"},
		{"", deny, "method", "DELETE", "delete", "DELETES GET"},
		{"", deny, "header x-role", "admin", "admin", "Admin admin:1 admin."},
		{"", allow, "path", "/public/*", "//public/a /public%2Fa", "/public/a /public/a%2Fb"},
		{"", allow, "path", "!/admin*", "/a/..%2Fadmin /a/..%5Cadmin", "/a//admin /a%2Fadmin /caf%C3%A9 /q/%2F/a /a;b/c"},
		{"", deny, "header :path", "/a?debug*", "/a?debug=1 //a?debug", "/a /a?b /ab?debug"},
		{"", deny, "header :path", "*?debug", "//a?debug", "//a /a%20b"},
		{"", deny, "header :path", "!/public/* !*?open", "/public/..%2Fa //a", "/public/a%20b?c /a%20b?open"},

		{"istio", deny, "method", "DELETE", "delete", "GET"},
		{"istio", deny, "method", "!GET", "DELETE", "get"},
		{"istio", allow, "method", "GET", "DELETE", "get"},
		{"istio", allow, "header host", "a.example", "a.example:1", "A.example"},
		{"istio", deny, "header :authority", "a.example", "A.example", "a.example:1 a.example."},
		{"istio", deny, "host", "a.example:1", "a.example:1", "a.example"},
		{"istio", allow, "path", "!/admin*", "/admin", "//admin"},
		{"istio", deny, "header :path", "/admin*", "/admin", "//admin"},
		{"istio gateway", deny, "host", "a.example", "a.example:1 a.example.", "b.example"},
		{"istio gateway", allow, "path", "!/admin*", "/%2Fadmin", "/a"},
	} {
		m := matchOf(c.attribute, c.patterns)
		set := &policy.Set{
			Peer: policy.PeerModes{Mode: policy.Permissive}, Mesh: policy.Mesh{Paths: policy.PathBase},
			Authorizations: []*policy.Authorization{{
				Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "a", Name: "p"},
				Action: c.action, Rules: []policy.Rule{{When: policy.Clause{m}}},
			}},
		}
		if strings.Contains(c.at, "istio") {
			set.Mesh.Compat = policy.CompatIstio
		}
		if strings.Contains(c.at, "gateway") {
			set.Workload.Labels = map[string]string{gateway.ProxiesLabel: "0"}
		}
		sent := string(pkitest.Must(set.Encode()))
		e := pkitest.Must(policy.NewEffective(set))
		for want, texts := range map[policy.Outcome]string{policy.Denied: c.denied, policy.Allowed: c.allowed} {
			for text := range strings.FieldsSeq(texts) {
				r := &policy.Request{Method: "GET", Host: "other", Path: "/", Headers: map[string][]string{"x-role": {text}}}
				switch m.Attribute() {
				case policy.FieldMethod:
					r.Method = text
				case policy.FieldHost:
					r.Host = text
				case policy.FieldPath:
					r.Path = text
				}
				if got := e.Decide(policy.Query{Request: r}).Outcome; got != want {
					t.Errorf("%s: %s %s %s: %s is %s", c.at, c.action, c.attribute, c.patterns, text, got)
				}
			}
		}
		if again := string(pkitest.Must(set.Encode())); again != sent {
			t.Errorf("deciding has changed the set from %s to %s", sent, again)
		}
	}
}

// A waypoint's Services share one decoder, which must run if any of their policies needs it.
func TestWhichPoliciesNeedDecodedPaths(t *testing.T) {
	for _, c := range []struct {
		action policy.Action
		match  policy.Match
		want   bool
	}{
		{policy.Custom, matchOf("path", "/a"), true}, {policy.Audit, matchOf("header :path", "/a"), true},
		{policy.Deny, matchOf("path", "!/a"), true}, {policy.Allow, matchOf("path", "!/a"), true},
		{policy.Allow, matchOf("path", "/a"), false}, {policy.Deny, matchOf("host", "a"), false},
	} {
		s := set(authz(c.action, "p", policy.Rule{When: policy.Clause{c.match}}))
		if s.RestrictsDecodedPaths() != c.want {
			t.Errorf("%s %v: want %t", c.action, c.match, c.want)
		}
		s.Mesh.Compat = policy.CompatIstio
		if s.RestrictsDecodedPaths() {
			t.Errorf("%s %v needs them as in Istio", c.action, c.match)
		}
	}
}
