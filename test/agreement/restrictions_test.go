package agreement_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// call is the method, host and path of a request.
type call [3]string

var (
	guarded  = call{"DELETE", "admin.shop.test", "/admin/a:b/users"}
	harmless = call{"GET", "www.public.test", "/public/page"}

	// guardedAs and harmlessAs are the ways in which a policy can name each part of one call, but not of the other.
	guardedAs = [3][]string{
		{"DELETE", "delete", "DEL*", "*ETE"},
		{"admin.shop.test", "Admin.Shop.test", "*.shop.test", "admin.*", "admin.shop.test.", "admin.shop.test:8443",
			"admin.shop.test:*", "*.shop.test:443"},
		{"/admin/a:b/users", "/admin/a%3Ab/users", "/admin*", "/admin/*", "*/users", "/admin/{*}/users", "/admin/{**}"},
	}
	harmlessAs = [3][]string{{"GET", "G*"}, {"www.public.test", "*.public.test"}, {"/public/page", "/public/*"}}

	callFields  = [3]policy.Field{policy.FieldMethod, policy.FieldHost, policy.FieldPath}
	callHeaders = [3][]string{{":method"}, {"host", ":authority"}, {":path"}}
)

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

// restriction is a workload with one policy. That restricts a call if each of the tested parts is the guarded one.
type restriction struct {
	*policy.Effective
	action policy.Action
	tested []int
	// exempts is set if the policy names the harmless call as an exception, which covers only that spelling.
	exempts bool
}

// newRestriction returns a random restriction. n selects its action, and whether the workload is a gateway.
func newRestriction(r *rand.Rand, n int) restriction {
	x := restriction{action: []policy.Action{policy.Deny, policy.Custom, policy.Audit, policy.Allow}[n%4]}
	x.tested = r.Perm(3)[:oneOf(r, 1, 1, 2, 3)]
	x.exempts = x.action != policy.Allow && r.IntN(4) == 0
	rules := []policy.Rule{{}}
	for i, part := range x.tested {
		if i > 0 && x.action == policy.Allow { // each rule admits the calls that differ in its part
			rules = append(rules, policy.Rule{})
		}
		x.test(r, part, &rules[len(rules)-1])
	}
	for i := range oneOf(r, 0, 12) { // these match no call, and make Decide use its index
		other := policy.Match{Field: policy.FieldHost, Values: []policy.Value{policy.StringValue(fmt.Sprint("h", i))}}
		rules = append(rules, policy.Rule{To: []policy.Clause{{other}}})
	}
	a := &policy.Authorization{
		Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "foo", Name: "p"}, Action: x.action, Rules: rules,
	}
	if x.action == policy.Custom {
		a.Provider = "asks"
	}
	set := &policy.Set{
		Peer: policy.PeerModes{Mode: policy.Disable}, Authorizations: []*policy.Authorization{a},
		Mesh: policy.Mesh{Paths: policy.PathBase, Providers: map[string]policy.Provider{
			"asks": {Type: "grpc", Service: "foo/authz.foo.svc.cluster.local", Port: 9000},
		}},
	}
	if n/4%2 == 1 {
		set = labeled(set, oneOf(r, nil, nil, []string{gateway.KeepPathsLabel}, []string{gateway.DecodePathsLabel})...)
	}
	x.Effective = pkitest.Must(policy.NewEffective(set))
	return x
}

// test adds a match on one part of a call to a rule, as a field of its own or as a header.
func (x restriction) test(r *rand.Rand, part int, rule *policy.Rule) {
	text := oneOf(r, guardedAs[part]...)
	if x.exempts {
		text = oneOf(r, harmlessAs[part]...)
	}
	m := policy.Match{Field: callFields[part], Values: []policy.Value{policy.StringValue(text)}}
	if strings.Contains(text, "{") {
		m.Values = []policy.Value{{Type: policy.Template, Text: text}}
	} else if r.IntN(3) == 0 {
		m.Field = policy.FieldHeader
		m.Key = []string{oneOf(r, callHeaders[part]...)}
	}
	if x.exempts || x.action == policy.Allow {
		m.Not = m.Values
		m.Values = nil
	}
	switch {
	case m.Field == policy.FieldHeader:
		rule.When = append(rule.When, m)
	case rule.To == nil:
		rule.To = []policy.Clause{{m}}
	default:
		rule.To[0] = append(rule.To[0], m)
	}
}

func (x restriction) String() string {
	return fmt.Sprintf("%v\n%s", x.Set().Workload.Labels, pkitest.Must(policytest.YAML(x.Set())))
}

// covers reports whether the policy is meant to restrict a call in its usual spelling.
func (x restriction) covers(c call) bool {
	for _, part := range x.tested {
		if c[part] != guarded[part] {
			return false
		}
	}
	return true
}

// decide reports whether Decide restricts a call, and whether the proxy refuses its spelling whatever the policies say.
func (x restriction) decide(c call) (restricted, refused bool) {
	q := policy.Query{Request: &policy.Request{Method: c[0], Host: c[1], Path: c[2]}, External: policy.ExternalDenies}
	trace := x.Explain(q)
	denied := trace.Decision.Outcome == policy.Denied
	return denied || trace.Audited, denied && strings.Contains(trace.Decision.Why, "spelling")
}

// anyCall returns a mix of the two calls.
func anyCall(r *rand.Rand) (c call) {
	for part := range c {
		c[part] = oneOf(r, guarded[part], guarded[part], harmless[part])
	}
	return c
}

// spelled returns a call as a client might write it instead.
func (c call) spelled(r *rand.Rand) call {
	anyCase := func(s string) string {
		return strings.Map(func(letter rune) rune {
			return rune(oneOf(r, strings.ToLower, strings.ToUpper)(string(letter))[0])
		}, s)
	}
	var path strings.Builder
	for i, b := range []byte(c[2]) {
		switch {
		case i == 0:
			path.WriteString(oneOf(r, "/", "/", "//", "/%2F", "/./", "/x/../", "/public/..%2F", "/public%2f%2e%2e%2F"))
		case b == '/':
			path.WriteString(oneOf(r, "/", "/", "/", "//", "%2F", "%2f", "/.%2F", "/x/..%2F"))
		case r.IntN(8) == 0:
			fmt.Fprintf(&path, oneOf(r, "%%%02x", "%%%02X"), b)
		default:
			path.WriteByte(b)
		}
	}
	host := oneOf(r, c[1], anyCase(c[1])) + oneOf(r, "", ".") + oneOf(r, "", "", ":80", ":8443", ":01")
	return call{oneOf(r, c[0], anyCase(c[0])), host, oneOf(r, c[2], path.String(), path.String())}
}

// check fails unless Decide treats a spelling as it should treat the call, and returns whether it is restricted.
func (x restriction) check(t *testing.T, c, spelling call) bool {
	t.Helper()
	restricted, refused := x.decide(spelling)
	switch {
	case x.covers(c) && !restricted:
		t.Fatalf("seed %d: %q evades %s", policytest.Seed(t), spelling, x)
	case !x.covers(c) && restricted && (spelling == c || (!refused && !x.exempts)):
		t.Fatalf("seed %d: %q is restricted by %s", policytest.Seed(t), spelling, x)
	}
	return restricted
}

func TestNoSpellingEvadesARestriction(t *testing.T) {
	r := rand.New(rand.NewPCG(uint64(policytest.Seed(t)), 0))
	for n := range 800 {
		x := newRestriction(r, n)
		for range 20 {
			c := anyCall(r)
			x.check(t, c, c)
			x.check(t, c, c.spelled(r))
		}
	}
}
