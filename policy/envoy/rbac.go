package envoy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"

	"github.com/chancery-project/chancery/policy"
)

// RBACNames is the prefix and suffix around policy names in Envoy's logs and metadata.
type RBACNames struct{ Prefix, Suffix string }

// RBACOptions configures the generated RBAC policies.
type RBACOptions struct {
	Names RBACNames
	// Port is the workload's port, if the enforcer listens on a different one. Zero means the connection's destination
	// port.
	Port uint16

	direct bool
}

type writer struct {
	port uint16
	// direct matches the direct peer in place of the client, however the proxy's listener treats X-Forwarded-For.
	direct bool
}

// RuleName returns the name of a rule's RBAC policy, ns[NAMESPACE]-policy[NAME]-rule[I]. The denial for an invalid
// object of another kind includes the kind, so that it cannot replace a policy with the same name.
func RuleName(ref policy.Ref, rule int) string {
	kind := "policy"
	if ref.Kind != "AuthorizationPolicy" {
		kind = strings.ToLower(ref.Kind)
	}
	return "ns[" + ref.Namespace + "]-" + kind + "[" + ref.Name + "]-rule[" + strconv.Itoa(rule) + "]"
}

// AddRules adds one RBAC policy per rule, each with a tree of permissions (the operation) and a tree of principals (the
// caller). A rule that Envoy cannot match exactly is an error. A policy with no rules left gets one that never matches,
// because Envoy treats an ALLOW without policies as absent and allows everything.
func AddRules(into map[string]*rbacv3.Policy, e *policy.Enforced, o RBACOptions) error {
	w := writer{port: o.Port, direct: o.direct}
	for _, r := range e.Rules {
		p, err := w.rule(r.Rule)
		if err != nil {
			return fmt.Errorf("%s: spec.rules[%d]: %w", e.Ref, r.Index, err)
		}
		into[o.Names.Prefix+RuleName(e.Ref, r.Index)+o.Names.Suffix] = p
	}
	if len(e.Rules) == 0 {
		into[o.Names.Prefix+RuleName(e.Ref, 0)+o.Names.Suffix] = RBACNever()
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
	for _, c := range orNothing(r.To) {
		and, err := w.permissions(append(ordered(c), whenPermissions...))
		if err != nil {
			return nil, err
		}
		p.Permissions = append(p.Permissions, and)
	}
	for _, c := range orNothing(r.From) {
		and, err := w.principals(append(ordered(c), whenPrincipals...))
		if err != nil {
			return nil, err
		}
		p.Principals = append(p.Principals, and)
	}
	return p, nil
}

func orNothing(c []policy.Clause) []policy.Clause {
	if len(c) == 0 {
		return []policy.Clause{nil}
	}
	return c
}

// order is the field order of Istio's generated configuration, which operators are used to.
var order = map[policy.Field]int{
	policy.FieldHost: 1, policy.FieldMethod: 2, policy.FieldPath: 3, policy.FieldPort: 4,
	policy.FieldPrincipal: 1, policy.FieldRequestPrincipal: 2, policy.FieldServiceAccount: 3, policy.FieldTrustDomain: 4, policy.FieldNamespace: 5,
	policy.FieldRemoteIP: 6, policy.FieldSourceIP: 7,
}

func ordered(c policy.Clause) policy.Clause {
	c = slices.Clone(c)
	slices.SortStableFunc(c, func(a, b policy.Match) int { return cmp.Compare(order[a.Field], order[b.Field]) })
	return c
}

func (w writer) permissions(c policy.Clause) (*rbacv3.Permission, error) {
	var and []*rbacv3.Permission
	for _, m := range c {
		if !isPermission(m.Field) {
			return nil, fmt.Errorf("%s: field %s describes the peer and cannot be in To", m.At, m.Field)
		}
		if len(m.Values) > 0 {
			p, err := w.permission(m, m.Values)
			if err != nil {
				return nil, at(m, err)
			}
			and = append(and, p)
		}
		if len(m.Not) > 0 {
			p, err := w.permission(m, m.Not)
			if err != nil {
				return nil, at(m, err)
			}
			and = append(and, notRule(p))
		}
	}
	if len(and) == 0 {
		and = append(and, anyPermission(true))
	}
	return allRules(and...), nil
}

func (w writer) principals(c policy.Clause) (*rbacv3.Principal, error) {
	var and []*rbacv3.Principal
	for _, m := range c {
		if isPermission(m.Field) {
			return nil, fmt.Errorf("%s: field %s describes the operation and cannot be in From", m.At, m.Field)
		}
		if len(m.Values) > 0 {
			p, err := w.principal(m, m.Values)
			if err != nil {
				return nil, at(m, err)
			}
			and = append(and, p)
		}
		if len(m.Not) > 0 {
			p, err := w.principal(m, m.Not)
			if err != nil {
				return nil, at(m, err)
			}
			and = append(and, notID(p))
		}
	}
	if len(and) == 0 {
		and = append(and, anyPrincipal(true))
	}
	return andIDs(and), nil
}

func at(m policy.Match, err error) error {
	return fmt.Errorf("%s: %w", cmp.Or(m.At, string(m.Field)), err)
}

func andIDs(ids []*rbacv3.Principal) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_AndIds{AndIds: &rbacv3.Principal_Set{Ids: ids}}}
}

func orIDs(ids []*rbacv3.Principal) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_OrIds{OrIds: &rbacv3.Principal_Set{Ids: ids}}}
}

func anyPermission(yes bool) *rbacv3.Permission {
	p := &rbacv3.Permission{Rule: &rbacv3.Permission_Any{Any: true}}
	if !yes {
		p = notRule(p)
	}
	return p
}

func anyPrincipal(yes bool) *rbacv3.Principal {
	p := &rbacv3.Principal{Identifier: &rbacv3.Principal_Any{Any: true}}
	if !yes {
		p = notID(p)
	}
	return p
}
