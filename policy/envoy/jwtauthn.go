package envoy

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
)

// payload is the metadata key of a verified token's claims, which the RBAC filter reads.
const payload = "payload"

// JWTFilter returns the jwt_authn filter for a workload's rules, ordered by issuer. Without rules it has no effect. It
// accepts requests without a token. A rule without an issuer accepts any token that its keys verify, and a rule without
// keys rejects all tokens from its issuer.
func JWTFilter(requests []*policy.RequestAuthentication) *jwtv3.JwtAuthentication {
	var rules []policy.JWTRule
	for _, r := range requests {
		rules = append(rules, r.Rules...)
	}
	f := &jwtv3.JwtAuthentication{}
	if len(rules) == 0 {
		return f
	}
	slices.SortStableFunc(rules, func(a, b policy.JWTRule) int { return cmp.Compare(a.Issuer, b.Issuer) })
	f.BypassCorsPreflight = true
	f.Providers = make(map[string]*jwtv3.JwtProvider, len(rules))
	names := make([]string, len(rules))
	for i, rule := range rules {
		names[i] = fmt.Sprintf("origins-%d", i)
		f.Providers[names[i]] = provider(rule)
	}
	f.Rules = []*jwtv3.RequirementRule{{
		Match:           &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		RequirementType: &jwtv3.RequirementRule_Requires{Requires: requirement(names)},
	}}
	return f
}

// requirement passes if some token verifies, or if the request has no token for any provider. Envoy uses the first
// token that verifies, so an invalid token is rejected unless another issuer's token verifies.
func requirement(names []string) *jwtv3.JwtRequirement {
	orMissing := func(name string) *jwtv3.JwtRequirement {
		return anyOf(byName(name), &jwtv3.JwtRequirement{
			RequiresType: &jwtv3.JwtRequirement_AllowMissing{AllowMissing: &emptypb.Empty{}}})
	}
	if len(names) == 1 {
		return orMissing(names[0])
	}
	var one, all []*jwtv3.JwtRequirement
	for _, name := range names {
		one = append(one, byName(name))
		all = append(all, orMissing(name))
	}
	return anyOf(append(one, &jwtv3.JwtRequirement{
		RequiresType: &jwtv3.JwtRequirement_RequiresAll{RequiresAll: &jwtv3.JwtRequirementAndList{Requirements: all}},
	})...)
}

func byName(name string) *jwtv3.JwtRequirement {
	return &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_ProviderName{ProviderName: name}}
}

func anyOf(of ...*jwtv3.JwtRequirement) *jwtv3.JwtRequirement {
	list := &jwtv3.JwtRequirementOrList{Requirements: of}
	return &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_RequiresAny{RequiresAny: list}}
}

// provider translates a JWT rule. Its keys are inlined, so Envoy never fetches any.
func provider(r policy.JWTRule) *jwtv3.JwtProvider {
	p := &jwtv3.JwtProvider{
		Issuer:               r.Issuer,
		Audiences:            r.Audiences,
		Forward:              r.ForwardOriginalToken,
		ForwardPayloadHeader: r.OutputPayloadToHeader,
		PayloadInMetadata:    payload,
		NormalizePayloadInMetadata: &jwtv3.JwtProvider_NormalizePayload{
			SpaceDelimitedClaims: SpaceDelimited(r),
		},
		FromParams:  r.FromParams,
		FromCookies: r.FromCookies,
		JwksSourceSpecifier: &jwtv3.JwtProvider_LocalJwks{LocalJwks: &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: keySet(r.JWKS)},
		}},
	}
	for _, h := range r.FromHeaders {
		p.FromHeaders = append(p.FromHeaders, &jwtv3.JwtHeader{Name: h.Name, ValuePrefix: h.Prefix})
	}
	for _, c := range r.OutputClaimToHeaders {
		p.ClaimToHeaders = append(p.ClaimToHeaders, &jwtv3.JwtClaimToHeader{HeaderName: c.Header, ClaimName: c.Claim})
	}
	return p
}

// SpaceDelimited returns the sorted names of claims that hold space-separated lists: the standard ones and the rule's
// own.
func SpaceDelimited(r policy.JWTRule) []string {
	return collect.Distinct(append([]string{"permission", "scope"}, r.SpaceDelimitedClaims...))
}

// nobody is a placeholder key, that of jwt.NoKeys, which every key set gets. Envoy rejects a filter whose key set has
// no usable key, and the whole update with it.
var nobody = strings.TrimSuffix(strings.TrimPrefix(jwt.NoKeys, `{"keys":[`), `]}`)

// keySet returns the parsable keys unchanged, plus the placeholder key. A malformed key set contributes none.
func keySet(jwks string) string {
	var set struct {
		Keys []jsontext.Value `json:"keys"`
	}
	if json.Unmarshal([]byte(jwks), &set) != nil {
		set.Keys = nil
	}
	keys := make([]string, 0, len(set.Keys)+1)
	for _, raw := range set.Keys {
		var key jose.JSONWebKey
		if key.UnmarshalJSON(raw) == nil && key.Valid() {
			if s := string(raw); s != nobody {
				keys = append(keys, s)
			}
		}
	}
	return `{"keys":[` + strings.Join(append(keys, nobody), ",") + `]}`
}
