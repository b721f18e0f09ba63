package witness

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Authenticate sets the Claims, BadToken or MissingToken of r as a workload does for signed, unexpired tokens. claims
// are those of one token, which is where its issuer's rule expects it, or nil. The request also has a valid token for
// each rule in others. Among several tokens, one that no rule accepts is taken to be where no rule reads it.
func Authenticate(
	r *policy.Request, requests []*policy.RequestAuthentication, claims map[string]any, others []policy.PlacedRule,
) {
	r.Claims = nil
	r.BadToken = ""
	r.MissingToken = nil
	rules := policy.RulesInOrder(requests)
	requires := slices.ContainsFunc(rules, isRequired)
	if len(rules) == 0 || (claims == nil && len(others) == 0) {
		return // Decide knows what becomes of a request without a token
	}
	tokens := map[string]map[string]any{} // by location
	for _, rule := range others {
		tokens[rule.Locations()[0]] = withToken(*rule.JWTRule).Claims
	}
	switch rule, accepted := acceptingRule(rules, claims); {
	case claims == nil:
	case accepted && !requires:
		r.Claims = listed(claims, rule.SpaceDelimitedClaims)
		return
	case accepted:
		tokens[rule.Locations()[0]] = claims
	case len(others) == 0:
		r.BadToken = rejection(rules, claims)
		return
	}
	if requires {
		checkEvery(r, rules, tokens)
		return
	}
	// Without a required rule, the first valid token is enough.
	for _, rule := range rules {
		switch _, token := read(rule, tokens); {
		case token == nil:
		case accepts(rule, token):
			r.BadToken = ""
			r.Claims = listed(token, rule.SpaceDelimitedClaims)
			return
		default:
			r.BadToken = rejection(rules, token)
		}
	}
}

// checkEvery lets each rule take its token in turn, as a proxy does if any rule is required. The last one's claims
// remain.
func checkEvery(r *policy.Request, rules []policy.PlacedRule, tokens map[string]map[string]any) {
	var claims map[string]any
	for i, rule := range rules {
		switch location, token := read(rule, tokens); {
		case token == nil && rule.Required:
			r.MissingToken = &rules[i]
			return
		case token == nil:
		case !accepts(rule, token):
			r.BadToken = fmt.Sprintf("rule %d of %s also reads %s, and does not accept the token there",
				rule.Index, rule.Policy, location)
			return
		default:
			claims = listed(token, rule.SpaceDelimitedClaims)
			if rule.Removes(location) {
				delete(tokens, location)
			}
		}
	}
	r.Claims = claims
}

// read returns the first token in a rule's locations, or nil.
func read(rule policy.PlacedRule, tokens map[string]map[string]any) (location string, claims map[string]any) {
	for _, location := range rule.Locations() {
		if claims := tokens[location]; claims != nil {
			return location, claims
		}
	}
	return "", nil
}

func isRequired(r policy.PlacedRule) bool { return r.Required }

// accepts reports whether a rule accepts the issuer and the audience of a token.
func accepts(rule policy.PlacedRule, claims map[string]any) bool {
	issuer, _ := claims["iss"].(string)
	return rule.Accepts(issuer) && (len(rule.Audiences) == 0 || meets(rule.Audiences, claims["aud"]))
}

// acceptingRule returns the first rule that accepts a token. A required rule comes before any other.
func acceptingRule(rules []policy.PlacedRule, claims map[string]any) (policy.PlacedRule, bool) {
	accepting := collect.Filter(rules, func(r policy.PlacedRule) bool { return accepts(r, claims) })
	if len(accepting) == 0 {
		return policy.PlacedRule{}, false
	}
	return accepting[max(0, slices.IndexFunc(accepting, isRequired))], true
}

// rejection says why no rule accepts a token.
func rejection(rules []policy.PlacedRule, claims map[string]any) string {
	issuer, _ := claims["iss"].(string)
	if !slices.ContainsFunc(rules, func(r policy.PlacedRule) bool { return r.Accepts(issuer) }) {
		return fmt.Sprintf("no RequestAuthentication of the workload accepts tokens from issuer %q", issuer)
	}
	return fmt.Sprintf("token audience %v is not accepted by any RequestAuthentication for issuer %q",
		claims["aud"], issuer)
}

// WithRequired returns a copy of the probe that also has a token for each of these rules, other than the one that takes
// the probe's own token.
func (p *Probe) WithRequired(rules []policy.PlacedRule) Probe {
	c := *p
	c.Others = nil
	taken := map[string]bool{}
	if own, ok := acceptingRule(rules, p.Claims); ok && p.Claims != nil {
		taken[own.Locations()[0]] = true
	}
	for _, rule := range rules {
		if location := rule.Locations()[0]; !taken[location] {
			taken[location] = true
			c.Others = append(c.Others, rule)
		}
	}
	return c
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
