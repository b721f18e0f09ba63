package envoy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// writer generates RBAC policies.
type writer struct {
	// prefix and suffix surround the policies' names in Envoy's logs and metadata.
	prefix, suffix string
	// port is the workload's, if the enforcer listens on a different one. Zero means the connection's destination port.
	port uint16
	// direct matches the direct peer in place of the client, however the proxy's listener treats X-Forwarded-For.
	direct bool
}

// RevokedRule starts the name of the rule that denies revoked identities. Envoy tries a filter's rules in the order of
// their names, and this one precedes all others, so a revoked caller's denial always names it.
const RevokedRule = "caller-is-revoked:"

// RuleName returns the name of a rule's RBAC policy, ns[NAMESPACE]-policy[NAME]-rule[I]. The denial for an invalid
// object of another kind includes the kind, so that it cannot replace a policy with the same name.
func RuleName(ref policy.Ref, rule int) string {
	kind := "policy"
	if ref.Kind != "AuthorizationPolicy" {
		kind = strings.ToLower(ref.Kind)
	}
	name := "ns[" + ref.Namespace + "]-" + kind + "[" + ref.Name + "]-rule[" + strconv.Itoa(rule) + "]"
	if ref.Name == enforcement.RevokedPolicy {
		return RevokedRule + name
	}
	return name
}

// addRules adds one RBAC policy per rule, each with a tree of permissions (the operation) and a tree of principals (the
// caller). A rule that Envoy cannot match exactly is an error. A policy with no rules left gets one that never matches,
// because Envoy treats an ALLOW without policies as absent and allows everything.
func (w writer) addRules(into map[string]*rbacv3.Policy, e *policy.Enforced) error {
	for _, r := range e.Rules {
		p, err := w.rule(r.Rule)
		if err != nil {
			return fmt.Errorf("%s: spec.rules[%d]: %w", e.Ref, r.Index, err)
		}
		into[w.prefix+RuleName(e.Ref, r.Index)+w.suffix] = p
	}
	if len(e.Rules) == 0 {
		into[w.prefix+RuleName(e.Ref, 0)+w.suffix] = RBACNever()
	}
	return nil
}

// RBACEverything returns the policy that matches all.
func RBACEverything() *rbacv3.Policy {
	return rbacPolicy(anyPermission(true), anyPrincipal(true))
}

// RBACNever returns the policy that matches nothing.
func RBACNever() *rbacv3.Policy {
	return rbacPolicy(anyPermission(false), anyPrincipal(false))
}

// rule makes one principal from each From plus When, and one permission from each To plus When. One of each must match.
func (w writer) rule(r policy.Rule) (*rbacv3.Policy, error) {
	p := &rbacv3.Policy{}
	var whenPermissions, whenPrincipals policy.Clause
	for _, m := range r.When {
		if isPermission(m.Field) {
			whenPermissions = append(whenPermissions, m)
		} else {
			whenPrincipals = append(whenPrincipals, m)
		}
	}
	for _, c := range collect.OrZero(r.To) {
		and, err := w.permissions(append(ordered(c), whenPermissions...))
		if err != nil {
			return nil, err
		}
		p.Permissions = append(p.Permissions, and)
	}
	for _, c := range collect.OrZero(r.From) {
		and, err := w.principals(append(ordered(c), whenPrincipals...))
		if err != nil {
			return nil, err
		}
		p.Principals = append(p.Principals, and)
	}
	return p, nil
}

// order is the field order of Istio's generated configuration, which operators are used to.
var order = map[policy.Field]int{
	policy.FieldHost: 1, policy.FieldMethod: 2, policy.FieldPath: 3, policy.FieldPort: 4,
	policy.FieldPrincipal: 1, policy.FieldRequestPrincipal: 2, policy.FieldServiceAccount: 3,
	policy.FieldTrustDomain: 4, policy.FieldNamespace: 5, policy.FieldRemoteIP: 6, policy.FieldSourceIP: 7,
}

func ordered(c policy.Clause) policy.Clause {
	c = slices.Clone(c)
	slices.SortStableFunc(c, func(a, b policy.Match) int { return cmp.Compare(order[a.Field], order[b.Field]) })
	return c
}

// permissions returns the permission that requires all matches of a clause.
func (w writer) permissions(c policy.Clause) (*rbacv3.Permission, error) {
	var and []*rbacv3.Permission
	for _, m := range c {
		if !isPermission(m.Attribute()) { // To may have the headers that stand for the host and the path
			return nil, fmt.Errorf("%s: field %s describes the peer and cannot be in To", m.At, m.Field)
		}
		var err error
		if and, err = appendTests(and, m, w.permission, notRule); err != nil {
			return nil, err
		}
	}
	if len(and) == 0 {
		and = append(and, anyPermission(true))
	}
	return allRules(and...), nil
}

// principals returns the principal that requires all matches of a clause.
func (w writer) principals(c policy.Clause) (*rbacv3.Principal, error) {
	var and []*rbacv3.Principal
	for _, m := range c {
		if isPermission(m.Field) {
			return nil, fmt.Errorf("%s: field %s describes the operation and cannot be in From", m.At, m.Field)
		}
		var err error
		if and, err = appendTests(and, m, w.principal, notID); err != nil {
			return nil, err
		}
	}
	if len(and) == 0 {
		and = append(and, anyPrincipal(true))
	}
	return andIDs(and), nil
}

// appendTests appends a permission or principal for the values of a match, and a negated one for those it excludes.
func appendTests[T any](
	and []T, m policy.Match, anyOf func(policy.Match, []policy.Value) (T, error), not func(T) T,
) ([]T, error) {
	for i, values := range [][]policy.Value{m.Values, m.Not} {
		if len(values) == 0 {
			continue
		}
		test, err := anyOf(m, values)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", cmp.Or(m.At, string(m.Field)), err)
		}
		if excluded := i == 1; excluded {
			test = not(test)
		}
		and = append(and, test)
	}
	return and, nil
}

func andIDs(ids []*rbacv3.Principal) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_AndIds{AndIds: &rbacv3.Principal_Set{Ids: ids}}}
}

func orIDs(ids []*rbacv3.Principal) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_OrIds{OrIds: &rbacv3.Principal_Set{Ids: ids}}}
}

// anyPermission returns the permission that matches everything if yes is set, and otherwise nothing.
func anyPermission(yes bool) *rbacv3.Permission {
	p := &rbacv3.Permission{Rule: &rbacv3.Permission_Any{Any: true}}
	if !yes {
		p = notRule(p)
	}
	return p
}

// anyPrincipal returns the principal that matches everyone if yes is set, and otherwise no one.
func anyPrincipal(yes bool) *rbacv3.Principal {
	p := &rbacv3.Principal{Identifier: &rbacv3.Principal_Any{Any: true}}
	if !yes {
		p = notID(p)
	}
	return p
}
