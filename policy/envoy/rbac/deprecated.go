// Package rbac forwards to policy/envoy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package rbac

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
)

// Deprecated: TokenMetadata is not supported API.
const TokenMetadata = envoy.TokenMetadata

// Deprecated: Names is not supported API.
type Names = envoy.RBACNames

// Deprecated: Options is not supported API.
type Options = envoy.RBACOptions

// Deprecated: Name is not supported API.
func Name(ref policy.Ref, rule int) string {
	return envoy.RuleName(ref, rule)
}

// Deprecated: Add is not supported API.
func Add(into map[string]*rbacv3.Policy, e *policy.Enforced, o Options) error {
	return envoy.AddRules(into, e, o)
}

// Deprecated: Everything is not supported API.
func Everything() *rbacv3.Policy {
	return envoy.RBACEverything()
}

// Deprecated: Never is not supported API.
func Never() *rbacv3.Policy {
	return envoy.RBACNever()
}
