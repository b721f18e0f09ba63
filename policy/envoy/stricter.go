package envoy

import (
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
)

// Stricter returns a copy of an RBAC filter without regular expressions, for a proxy whose settings make it reject
// them. Each is replaced by the constant that denies more, so the result allows nothing that the filter denies.
func Stricter(filter *anypb.Any) (*anypb.Any, error) {
	m, err := filter.UnmarshalNew()
	if err != nil {
		return nil, err
	}
	var all []*rbacv3.RBAC
	if f, ok := m.(rbacFilter); ok {
		all = []*rbacv3.RBAC{f.GetRules(), f.GetShadowRules()}
	}
	for _, rules := range all {
		match := rules.GetAction() != rbacv3.RBAC_ALLOW
		for _, p := range rules.GetPolicies() {
			simplifyPermissions(hasRegex, match, p.GetPermissions()...)
			simplifyPrincipals(match, p.GetPrincipals()...)
		}
	}
	return Pack(m)
}

// simplifyPermissions replaces, in place, each test for which replace returns true. The replacement always matches if
// match is set, and never otherwise. Under a negation it is the opposite, so that the whole rule moves the same way.
func simplifyPermissions(replace func(proto.Message) bool, match bool, all ...*rbacv3.Permission) {
	for _, p := range all {
		switch r := p.GetRule().(type) {
		case *rbacv3.Permission_AndRules:
			simplifyPermissions(replace, match, r.AndRules.GetRules()...)
		case *rbacv3.Permission_OrRules:
			simplifyPermissions(replace, match, r.OrRules.GetRules()...)
		case *rbacv3.Permission_NotRule:
			simplifyPermissions(replace, !match, r.NotRule)
		default:
			if replace(p) {
				p.Rule = anyPermission(match).Rule
			}
		}
	}
}

// simplifyPrincipals does the same as simplifyPermissions for the principals that have a regular expression.
func simplifyPrincipals(match bool, all ...*rbacv3.Principal) {
	for _, p := range all {
		switch r := p.GetIdentifier().(type) {
		case *rbacv3.Principal_AndIds:
			simplifyPrincipals(match, r.AndIds.GetIds()...)
		case *rbacv3.Principal_OrIds:
			simplifyPrincipals(match, r.OrIds.GetIds()...)
		case *rbacv3.Principal_NotId:
			simplifyPrincipals(!match, r.NotId)
		default:
			if hasRegex(p) {
				p.Identifier = anyPrincipal(match).Identifier
			}
		}
	}
}

// hasRegex reports whether a matcher contains a regular expression.
func hasRegex(matcher proto.Message) (found bool) {
	_ = protorange.Range(matcher.ProtoReflect(), func(v protopath.Values) error { // the callback cannot fail
		if m, ok := v.Index(-1).Value.Interface().(protoreflect.Message); ok {
			if _, found = m.Interface().(*matcherv3.RegexMatcher); found {
				return protorange.Terminate
			}
		}
		return nil
	})
	return found
}
