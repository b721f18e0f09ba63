package witness

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Authenticate returns how a workload treats a signed, unexpired token with these claims: the accepted claims, or why
// it is rejected. It returns neither if there is no token or the workload verifies none.
func Authenticate(requests []*policy.RequestAuthentication, claims map[string]any) (map[string]any, string) {
	if claims == nil {
		return nil, ""
	}
	rules := 0
	knownIssuer := false
	issuer, _ := claims["iss"].(string)
	for _, r := range requests {
		for _, rule := range r.Rules {
			rules++
			if !rule.Accepts(issuer) {
				continue
			}
			knownIssuer = true
			if len(rule.Audiences) == 0 || meets(rule.Audiences, claims["aud"]) {
				return listed(claims, rule.SpaceDelimitedClaims), ""
			}
		}
	}
	switch {
	case rules == 0:
		return nil, ""
	case !knownIssuer:
		return nil, fmt.Sprintf("no RequestAuthentication of the workload accepts tokens from issuer %q", issuer)
	}
	return nil, fmt.Sprintf("token audience %v is not accepted by any RequestAuthentication for issuer %q",
		claims["aud"], issuer)
}

// listed returns the claims with space-delimited ones split, as the proxy does: scope, permission, and those that the
// rule names.
func listed(claims map[string]any, more []string) map[string]any {
	out := maps.Clone(claims)
	for _, name := range append([]string{"scope", "permission"}, more...) {
		if s, ok := out[name].(string); ok {
			out[name] = collect.Map(strings.Fields(s), func(word string) any { return word })
		}
	}
	return out
}

// meets reports whether a token's aud claim, which is a string or a list, has one of the audiences.
func meets(audiences []string, aud any) bool {
	switch aud := aud.(type) {
	case string:
		return slices.Contains(audiences, aud)
	case []any:
		for _, a := range aud {
			if s, ok := a.(string); ok && slices.Contains(audiences, s) {
				return true
			}
		}
	case []string:
		return slices.ContainsFunc(aud, func(a string) bool { return slices.Contains(audiences, a) })
	}
	return false
}
