package envoy

import (
	"testing"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"
)

// TestDenyBothKeepsAll checks that DenyBoth keeps every rule of both filters, even if names collide, and leaves out
// dry-run rules.
func TestDenyBothKeepsAll(t *testing.T) {
	onPort := func(n uint32) *rbacv3.Policy {
		return &rbacv3.Policy{Permissions: []*rbacv3.Permission{{Rule: &rbacv3.Permission_DestinationPort{DestinationPort: n}}}}
	}
	rules := func(all map[string]*rbacv3.Policy) *rbacv3.RBAC { return set(rbacv3.RBAC_DENY, all) }
	for _, c := range []struct {
		prefix string
		want   []uint32
	}{{ShadowPrefix, []uint32{1, 2, 3, 4, 5}}, {dryRunDeny, []uint32{1, 3, 5}}} {
		before, err := Pack(&httprbacv3.RBAC{Rules: rules(map[string]*rbacv3.Policy{"x": onPort(1), "x (before)": onPort(5)}), ShadowRules: rules(map[string]*rbacv3.Policy{"x": onPort(2)}), ShadowRulesStatPrefix: c.prefix})
		if err != nil {
			t.Fatal(err)
		}
		after, err := Pack(&httprbacv3.RBAC{Rules: rules(map[string]*rbacv3.Policy{"x": onPort(3)}), ShadowRules: rules(map[string]*rbacv3.Policy{"x": onPort(4)}), ShadowRulesStatPrefix: c.prefix})
		if err != nil {
			t.Fatal(err)
		}
		for range 20 { // map iteration order is random
			both, err := DenyBoth(before, after)
			if err != nil {
				t.Fatal(err)
			}
			m := new(httprbacv3.RBAC)
			if err := both.UnmarshalTo(m); err != nil {
				t.Fatal(err)
			}
			for _, n := range c.want {
				found := false
				for _, p := range m.GetRules().GetPolicies() {
					found = found || proto.Equal(p, onPort(n))
				}
				if !found {
					t.Fatalf("%s: the rule of port %d is lost", c.prefix, n)
				}
			}
			if got := len(m.GetRules().GetPolicies()); got != len(c.want) {
				t.Fatalf("%s: %d rules; want %d", c.prefix, got, len(c.want))
			}
		}
	}
}
