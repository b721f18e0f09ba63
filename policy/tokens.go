package policy

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// PlacedRule is a JWT rule with the object that it comes from.
type PlacedRule struct {
	*JWTRule
	Policy Ref
	Index  int // in spec.jwtRules
}

// RulesInOrder returns the rules in the order in which a proxy tries them: by issuer, and then as they are written.
func RulesInOrder(requests []*RequestAuthentication) (all []PlacedRule) {
	for _, r := range requests {
		for i := range r.Rules {
			all = append(all, PlacedRule{&r.Rules[i], r.Ref, i})
		}
	}
	slices.SortStableFunc(all, func(a, b PlacedRule) int { return strings.Compare(a.Issuer, b.Issuer) })
	return all
}

// RequiredRules returns those of RulesInOrder that require their token.
func RequiredRules(requests []*RequestAuthentication) []PlacedRule {
	return slices.DeleteFunc(RulesInOrder(requests), func(r PlacedRule) bool { return !r.Required })
}

// Locations names where the rule looks for tokens. The result is never empty.
func (r JWTRule) Locations() []string {
	var out []string
	for _, h := range r.FromHeaders {
		location := "header " + strings.ToLower(h.Name)
		if h.Prefix != "" {
			location += fmt.Sprintf(" %q", h.Prefix)
		}
		out = append(out, location)
	}
	for _, p := range r.FromParams {
		out = append(out, "parameter "+p)
	}
	for _, c := range r.FromCookies {
		out = append(out, "cookie "+c)
	}
	if out == nil {
		out = []string{`header authorization "Bearer "`}
	}
	return out
}

// Removes reports whether the proxy removes a token from one of the rule's Locations once the rule has accepted it.
// Later rules then do not see the token.
func (r JWTRule) Removes(location string) bool {
	return !r.ForwardOriginalToken && !strings.HasPrefix(location, "cookie ")
}

// Preflight reports a CORS preflight request. Browsers send it without tokens, so proxies check none.
func (r *Request) Preflight() bool {
	has := func(name string) bool { return len(r.Headers[name]) > 0 && r.Headers[name][0] != "" }
	return r.Method == http.MethodOptions && has("origin") && has("access-control-request-method")
}

// tokens returns a denial and true if a request has an invalid token, or lacks a required one.
func (e *Effective) tokens(q *Query) (Decision, bool) {
	if q.Capability != HTTP || q.Request == nil || len(e.set.Requests) == 0 {
		return Decision{}, false
	}
	if q.Request.BadToken != "" {
		return Decision{Outcome: Denied, Policy: &e.set.Requests[0].Ref, Rule: -1, Why: whyToken}, true
	}
	if rule := e.missingToken(q.Request); rule != nil {
		return Decision{Outcome: Denied, Policy: &rule.Policy, Rule: rule.Index, Why: whyNoToken}, true
	}
	return Decision{}, false
}

// missingToken returns a rule whose required token a request lacks, or nil. It needs no verifier for a request without
// any token.
func (e *Effective) missingToken(r *Request) *PlacedRule {
	if r.MissingToken == nil && r.Claims == nil && len(e.required) > 0 && !r.Preflight() {
		return &e.required[0]
	}
	return r.MissingToken
}
