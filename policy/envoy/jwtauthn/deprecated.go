// Package jwtauthn forwards to policy/envoy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package jwtauthn

import (
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
)

// Deprecated: Filter is not supported API.
func Filter(requests []*policy.RequestAuthentication) *jwtv3.JwtAuthentication {
	return envoy.JWTFilter(requests)
}

// Deprecated: SpaceDelimited is not supported API.
func SpaceDelimited(r policy.JWTRule) []string {
	return envoy.SpaceDelimited(r)
}
