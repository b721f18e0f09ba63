package policy_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// gatewayWith returns a workload with labels and one policy. Its rule has a path, a notPath after "!", or a host. The
// padding is other rules, which make Decide use its index.
func gatewayWith(labels map[string]string, action policy.Action, pattern string, padding int) *policy.Effective {
	text, negated := strings.CutPrefix(pattern, "!")
	m := policy.Match{Field: policy.FieldPath, Values: []policy.Value{policy.StringValue(text)}}
	if strings.Contains(text, "{") {
		m.Values = []policy.Value{{Type: policy.Template, Text: text}}
	} else if strings.HasSuffix(text, ".example") {
		m.Field = policy.FieldHost
	}
	if negated {
		m.Values, m.Not = m.Not, m.Values
	}
	rules := []policy.Rule{{To: []policy.Clause{{m}}}}
	for i := range padding {
		other := policy.Match{Field: policy.FieldPath, Values: []policy.Value{policy.StringValue(fmt.Sprint("/other", i))}}
		rules = append(rules, policy.Rule{To: []policy.Clause{{other}}})
	}
	return pkitest.Must(policy.NewEffective(&policy.Set{
		Workload: policy.Workload{Namespace: "edge", Labels: labels}, Peer: policy.PeerModes{Mode: policy.Permissive},
		Mesh: policy.Mesh{Paths: policy.PathBase},
		Authorizations: []*policy.Authorization{{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Namespace: "edge", Name: "p"}, Action: action, Rules: rules,
		}},
	}))
}

func TestAGatewaysRestrictionsMatchEverySpelling(t *testing.T) {
	plain := map[string]string{gateway.ProxiesLabel: "0"}
	keeps := map[string]string{gateway.ProxiesLabel: "0", gateway.KeepPathsLabel: "true"}
	decodes := map[string]string{gateway.ProxiesLabel: "0", gateway.DecodePathsLabel: "true"}
	for _, c := range []struct {
		labels                   map[string]string
		action                   policy.Action
		pattern, denied, allowed string
	}{
		{plain, policy.Deny, "/admin/*", "//admin/x /%2Fadmin/x /admin%2fx /admin%5Cx /admin;a%2Fx /admin%3Ba/x",
			"/projects/group%2Fproject /api/queues/%2F/orders /admin%252Fx /files/a%2F.gitignore /a;b=c%2Fd"},
		{plain, policy.Deny, "/none", "/x%2F..%2Fa /x/..%5Ca /%2F. /x/%2e%2e;y /x/..%3B/a /a;x/b", "/a..%2Fb /a%2F... /a/../b"},
		{plain, policy.Deny, "/users:delete", "/users%3Adelete /users%3adelete?a", "/users%253Adelete"},
		{plain, policy.Deny, "/users%3Adelete", "/users:delete /users%3adelete", "/users"},
		{plain, policy.Deny, "/café", "/caf%C3%A9 /caf%c3%a9", "/cafe"},
		{plain, policy.Deny, "/queues/%2F/*", "/queues/%2F/a /queues/%2f/a", "/queues/shop/a"},
		{plain, policy.Deny, "/%2F*", "/%2fa", "/ /a"},
		{plain, policy.Deny, "*%2F", "/a%2f", "/ /a/"},
		{plain, policy.Deny, "/p/a%2Fb*", "/p/a%2fb /p/a/b /p%2Fa%2F%2Fb/c", "/p/a%2Fc"},
		{plain, policy.Deny, "a.example", "a.example. a.example.:1 b.example..", "b.example."},
		{plain, policy.Deny, "//*", "", "/ /a /%2Fa"},
		{plain, policy.Deny, "/users/{*}/keys", "/users/1%2Fkeys /users/[1]/keys /users/a%2Fb/keys", "/users/keys /users/1/key"},
		{plain, policy.Deny, "!/users/{*}", "/users/1%2Fkeys /admin", "/users/1 /users/a%40b"},
		{plain, policy.Deny, "!/projects/a%2Fb", "/projects/a/b", "/projects/a%2Fb"},
		{plain, policy.Allow, "/projects/{*}", "/projects%2Fa /projects/a/b", "/projects/a%2Fb //projects/a"},
		{plain, policy.Allow, "!/admin*", "/%2Fadmin /admin", "/public%2Fadmin"},
		{plain, policy.Deny, "*.staff.example", "a.staff.example A.Staff.example:8443", "staff.example a.staff.example.org:1"},
		{plain, policy.Allow, "!*.staff.example", "a.staff.example:1", "www.example:1"},
		{plain, policy.Allow, "*.shop.example", "a.shop.example:1", "a.shop.example"},
		{decodes, policy.Allow, "/projects/{*}", "/projects/a%2Fb", "/projects%2Fa /x/..%2Fprojects/a"},
		{decodes, policy.Deny, "/users:delete", "/users%3Adelete", "/users"},
		{plain, policy.Allow, "!/users%3Adelete", "/users:delete /users%3adelete", "/users"},
		{keeps, policy.Deny, "/admin/*", "/admin/x //admin/x /admin%2Fx", "/x%2F..%2Fa /a;x/b"},
		{keeps, policy.Allow, "!/admin*", "/admin //admin", "/a//admin"},
	} {
		for _, padding := range []int{0, 20} {
			e := gatewayWith(c.labels, c.action, c.pattern, padding)
			for want, targets := range map[policy.Outcome]string{policy.Denied: c.denied, policy.Allowed: c.allowed} {
				for target := range strings.FieldsSeq(targets) {
					r := &policy.Request{Method: "GET", Host: target, Path: "/"}
					if target[0] == '/' {
						r = &policy.Request{Method: "GET", Host: "www.example", Path: target}
					}
					if got := e.Explain(policy.Query{Request: r}); got.Decision.Outcome != want {
						t.Errorf("%v, %s %s: %s is %s", c.labels, c.action, c.pattern, target, got.Why)
					}
				}
			}
		}
	}
}

func TestAGatewayTerminatesTheTLSOfClientsWithoutAnIdentity(t *testing.T) {
	e := pkitest.Must(policy.NewEffective(&policy.Set{
		Workload: policy.Workload{Labels: map[string]string{gateway.HTTPSLabel: "8443"}},
		Peer:     policy.PeerModes{Mode: policy.Disable},
	}))
	for port, want := range map[uint16]policy.Outcome{8443: policy.Allowed, 8080: policy.Denied} {
		got := e.Explain(policy.Query{
			Destination: netip.AddrPortFrom(netip.Addr{}, port), Peer: policy.Peer{TLS: true},
			Request: &policy.Request{Path: "/"},
		})
		if got.Decision.Outcome != want {
			t.Errorf("port %d: %s", port, got.Why)
		}
	}
}
