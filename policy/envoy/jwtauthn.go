package envoy

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
)

// payload is the metadata key of a verified token's claims, which the RBAC filter reads.
const payload = "payload"

// JWTFilter returns the jwt_authn filter for a workload's rules, ordered by issuer. Without rules it has no effect. It
// accepts requests without a token, unless a rule is required. A rule without an issuer accepts any token that its keys
// verify, and a rule without keys rejects all tokens from its issuer.
func JWTFilter(requests []*policy.RequestAuthentication) *jwtv3.JwtAuthentication {
	rules := policy.RulesInOrder(requests)
	f := &jwtv3.JwtAuthentication{}
	if len(rules) == 0 {
		return f
	}
	f.BypassCorsPreflight = true
	f.Providers = make(map[string]*jwtv3.JwtProvider, len(rules))
	for i, rule := range rules {
		f.Providers[providerName(i)] = provider(*rule.JWTRule)
	}
	f.Rules = []*jwtv3.RequirementRule{{
		Match:           &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		RequirementType: &jwtv3.RequirementRule_Requires{Requires: requirement(rules)},
	}}
	return f
}

func providerName(rule int) string { return fmt.Sprintf("origins-%d", rule) }

// requirement passes if each provider has only valid tokens, and each required provider has one. If none is required,
// it also passes if some token verifies. Envoy then uses the first such token, so an invalid token is rejected unless
// another issuer's token verifies.
func requirement(rules []policy.PlacedRule) *jwtv3.JwtRequirement {
	missing := &jwtv3.JwtRequirement{RequiresType: &jwtv3.JwtRequirement_AllowMissing{AllowMissing: &emptypb.Empty{}}}
	var optional, each []*jwtv3.JwtRequirement
	for i, rule := range rules {
		valid := byName(providerName(i))
		if rule.Required {
			each = append(each, valid)
			continue
		}
		optional = append(optional, valid)
		each = append(each, anyOf(valid, missing))
	}
	if len(each) == 1 {
		return each[0]
	}
	all := &jwtv3.JwtRequirement{
		RequiresType: &jwtv3.JwtRequirement_RequiresAll{RequiresAll: &jwtv3.JwtRequirementAndList{Requirements: each}},
	}
	if len(optional) < len(rules) { // an optional token must not stand in for a required one
		return all
	}
	return anyOf(append(optional, all)...)
}

// RequiresToken reports whether an encoded result of JWTFilter rejects requests without a token.
func RequiresToken(filter *anypb.Any) bool {
	var f jwtv3.JwtAuthentication
	if filter.UnmarshalTo(&f) != nil || len(f.GetRules()) == 0 {
		return false
	}
	isProvider := func(r *jwtv3.JwtRequirement) bool { return r.GetProviderName() != "" }
	top := f.GetRules()[0].GetRequires()
	return isProvider(top) || slices.ContainsFunc(top.GetRequiresAll().GetRequirements(), isProvider)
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
