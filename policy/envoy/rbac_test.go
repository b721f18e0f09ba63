package envoy

import (
	"net/netip"
	"regexp"
	"strings"
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/chancery-project/chancery/policy"
)

// TestPatterns checks that each generated regular expression matches the intended IDs, even if they contain
// metacharacters, and does not match similar IDs.
func TestPatterns(t *testing.T) {
	for _, c := range []struct {
		field   policy.Field
		value   policy.Value
		yes, no []string
	}{
		{policy.FieldNamespace, policy.StringValue("a.b"), []string{"spiffe://td/ns/a.b/sa/x", "spiffe://td/x/ns/a.b/y"},
			[]string{"spiffe://td/ns/a-b/sa/x", "spiffe://td/ns/a.b", "spiffe://td/xns/a.b/sa/x", "spiffe://td/ns/a.bc/sa/x"}},
		{policy.FieldNamespace, policy.StringValue("a*"), []string{"spiffe://td/ns/a/sa/x", "spiffe://td/ns/ab/sa/x"}, []string{"spiffe://td/ns/ba/sa/x"}},
		{policy.FieldNamespace, policy.StringValue("*a"), []string{"spiffe://td/ns/a/sa/x", "spiffe://td/ns/ba/sa/x"},
			[]string{"spiffe://td/ns/b/sa/x", "spiffe://td/ns/ab/sa/a"}}, // Istio's pattern matches the "a" of "sa/"
		{policy.FieldNamespace, policy.StringValue("*"), []string{"spiffe://td/ns/a/sa/x"}, []string{"spiffe://td/ns/a", "spiffe://td/x"}},
		{policy.FieldServiceAccount, policy.Value{Type: policy.Exact, Text: "n.s/s(a"},
			[]string{"spiffe://td/ns/n.s/sa/s(a", "spiffe://td/x/ns/n.s/y/z/sa/s(a/more"},
			[]string{"spiffe://td/ns/n-s/sa/s(a", "spiffe://td/ns/n.s/sa/s(ab", "spiffe:///ns/n.s/sa/s(a", "x-spiffe://td/ns/n.s/sa/s(a"}},
		{policy.FieldTrustDomain, policy.StringValue("a.*"), []string{"spiffe://a.b/x"}, []string{"spiffe://ab/x", "spiffe://x/a./x", "spiffe://a.b"}},
		{policy.FieldTrustDomain, policy.StringValue("*.b"), []string{"spiffe://a.b/x"}, []string{"spiffe://a/x.b/y"}},
		{policy.FieldPrincipal, policy.StringValue("*/s+a"), []string{"spiffe://td/ns/x/sa/s+a"}, []string{"spiffe://td/ns/x/sa/ssa", "spiffe://td/s+a/x"}},
	} {
		p, err := writer{}.principal(policy.Match{Field: c.field}, []policy.Value{c.value})
		if err != nil {
			t.Errorf("%s %v: %v", c.field, c.value, err)
			continue
		}
		pattern := p.GetOrIds().GetIds()[0].GetAuthenticated().GetPrincipalName().GetSafeRegex().GetRegex()
		whole, err := regexp.Compile("^(?:" + pattern + ")$") // Envoy matches the entire string
		if err != nil || pattern == "" {
			t.Errorf("%s %v: %q: %v", c.field, c.value, pattern, err)
			continue
		}
		for _, id := range c.yes {
			if !whole.MatchString(id) {
				t.Errorf("%s %v does not match %s: %s", c.field, c.value, id, pattern)
			}
		}
		for _, id := range c.no {
			if whole.MatchString(id) {
				t.Errorf("%s %v matches %s: %s", c.field, c.value, id, pattern)
			}
		}
	}
}

// TestRefused checks that a match that Envoy cannot express is never dropped, but causes an error that names the field.
func TestRefused(t *testing.T) {
	value := []policy.Value{{Type: policy.Exact, Text: "x"}}
	for name, m := range map[string]policy.Match{
		"no prefix":       {Field: policy.FieldPrincipal, Values: []policy.Value{{Type: policy.Prefix}}},
		"a template":      {Field: policy.FieldPrincipal, Values: []policy.Value{{Type: policy.Template, Text: "/{*}"}}},
		"no network":      {Field: policy.FieldSourceIP, Values: []policy.Value{{Type: policy.Network}}},
		"text as network": {Field: policy.FieldRemoteIP, Values: value},
		"no account":      {Field: policy.FieldServiceAccount, Values: value},
		"no header":       {Field: policy.FieldHeader, Values: value},
		"no claim":        {Field: policy.FieldClaim, Not: value},
		"a port in from":  {Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 1}}},
		"unknown":         {Field: "colour", Not: value},
	} {
		m.At = "spec.rules[0].from[0].source.x"
		_, err := writer{}.rule(policy.Rule{From: []policy.Clause{{m}}})
		if err == nil || !strings.Contains(err.Error(), m.At) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for name, m := range map[string]policy.Match{
		"a peer in to":    {Field: policy.FieldPrincipal, Values: value},
		"text as port":    {Field: policy.FieldPort, Values: value},
		"no metadata key": {Field: policy.FieldMetadata, Values: value},
	} {
		m.At = "spec.rules[0].to[0].operation.x"
		_, err := writer{}.rule(policy.Rule{To: []policy.Clause{{m}}})
		if err == nil || !strings.Contains(err.Error(), m.At) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestD26Names checks that objects of different kinds with the same name get separate RBAC policies, so that the
// deny-all substitute for an invalid object cannot overwrite an AuthorizationPolicy.
func TestD26Names(t *testing.T) {
	into := map[string]*rbacv3.Policy{}
	for _, kind := range []string{"AuthorizationPolicy", "PeerAuthentication", "RequestAuthentication"} {
		a := &policy.Authorization{Ref: policy.Ref{Kind: kind, Namespace: "foo", Name: "x"}, Action: policy.Deny, Rules: []policy.Rule{{}}}
		if err := (writer{}).addRules(into, &policy.Enforced{Authorization: a, Action: policy.Deny, Rules: []policy.EnforcedRule{{}}}); err != nil {
			t.Fatal(err)
		}
	}
	if len(into) != 3 || into["ns[foo]-policy[x]-rule[0]"] == nil {
		t.Errorf("of three objects are left %d policies: %v", len(into), into)
	}
}

// TestPort checks that port rules are resolved at compile time if the workload's port is known.
func TestPort(t *testing.T) {
	m := policy.Match{Field: policy.FieldPort, Values: []policy.Value{{Type: policy.Port, Number: 80}, {Type: policy.Port, Number: 81}}}
	for port, want := range map[uint16]string{
		0:  "or_rules:{rules:{destination_port:80} rules:{destination_port:81}}",
		80: "or_rules:{rules:{any:true} rules:{not_rule:{any:true}}}",
		82: "or_rules:{rules:{not_rule:{any:true}} rules:{not_rule:{any:true}}}",
	} {
		p, err := writer{port: port}.permission(m, m.Values)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.ReplaceAll(prototext.MarshalOptions{}.Format(p), "  ", " "); got != want {
			t.Errorf("port %d: %s, expected %s", port, got, want)
		}
	}
}

// TestNetwork checks that IPv4 and IPv6 ranges always have their prefix length set, even if it is 0.
func TestNetwork(t *testing.T) {
	for _, s := range []string{"0.0.0.0/0", "10.0.0.0/8", "::/0", "fd00::1/128"} {
		r, err := cidr(policy.Value{Type: policy.Network, Net: netip.MustParsePrefix(s)})
		if err != nil || r.PrefixLen == nil || int(r.PrefixLen.Value) != netip.MustParsePrefix(s).Bits() {
			t.Errorf("%s: %v, %v", s, r, err)
		}
	}
}
