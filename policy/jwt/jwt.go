// Package jwt verifies a request's tokens against a workload's RequestAuthentication rules. It gives the same result as
// Envoy's jwt_authn filter with the configuration that policy/envoy compiles, quirks included.
//
// The caller supplies the keys (see policy/jwt/fetch) and the time. Errors never quote the token.
package jwt

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Verifier verifies tokens against one workload's rules. It is safe for concurrent use.
type Verifier struct {
	rules    []*rule // in the order of policy.RulesInOrder
	requires bool    // some rule requires its token
}

// New compiles the rules. A rule with missing or unparsable keys rejects all its tokens.
func New(requests []*policy.RequestAuthentication) *Verifier {
	v := &Verifier{}
	for _, r := range policy.RulesInOrder(requests) {
		v.rules = append(v.rules, newRule(r))
		v.requires = v.requires || r.Required
	}
	return v
}

// Header is a header of a request.
type Header struct {
	Name, Value string
}

// Outcome is the result of verifying a request's tokens.
type Outcome struct {
	// Status is the HTTP status of a rejection: 401, or 403 for the wrong audience. It is 0 if the request is accepted.
	Status int
	// RemoveHeaders are removed before the request reaches the workload, and then AddHeaders are added.
	RemoveHeaders []string
	AddHeaders    []Header
	// RemoveParams are parameters of the query that the workload does not get.
	RemoveParams []string
	// Keyless is the issuer of a token that could not be verified for lack of keys, if the request is rejected and
	// those keys might change that.
	Keyless string
}

// bad is why a token is rejected.
type bad struct {
	status int
	why    string
}

func unauthorized(why string) *bad { return &bad{http.StatusUnauthorized, why} }

// Verify reads the tokens of r, sets its Claims, BadToken or MissingToken, and changes its Headers as the proxy does
// before authorization: headers derived from a verified token are added, and the token is removed unless its rule
// forwards it. The header map is replaced rather than modified; the original is in Before.
//
// As in Envoy's filter, rules are tried in issuer order, and the first one that has tokens, all valid, ends the search.
// If there is none, every rule must have no tokens or only valid ones. A token that one rule accepted is removed before
// the next is tried, so tokens from two issuers are accepted together even though each rule alone would reject the
// other's.
//
// If any rule is required, no rule ends the search, and the claims are those of the last token.
func (v *Verifier) Verify(r *policy.Request, now time.Time) Outcome {
	r.Claims = nil
	r.BadToken = ""
	r.MissingToken = nil
	r.Before = nil
	p := &pass{request: r, now: now}
	for _, rule := range v.rules {
		p.sanitize(rule)
	}
	if r.Preflight() {
		return p.done(nil)
	}
	if v.requires {
		return p.every(v.rules, nil)
	}
	// First pass: one rule whose tokens are all valid is enough.
	var worst *bad
	for _, rule := range v.rules {
		tokens, b := p.rule(rule)
		if tokens && b == nil {
			return p.done(nil)
		}
		worst = worse(worst, b)
	}
	// After a rejection, try all rules again: another rule may since have accepted and removed the rejected token.
	if len(v.rules) == 1 || worst == nil {
		return p.done(worst)
	}
	return p.every(v.rules, worst)
}

// every accepts a request if each rule has only valid tokens, and each required rule has one. worst is the rejection of
// an earlier pass, or nil.
func (p *pass) every(rules []*rule, worst *bad) Outcome {
	for _, rule := range rules {
		tokens, b := p.rule(rule)
		if b != nil {
			return p.done(worse(worst, b))
		}
		if !tokens && rule.Required {
			p.request.MissingToken = &rule.PlacedRule
			return Outcome{Status: http.StatusUnauthorized}
		}
	}
	return p.done(nil)
}

// worse picks which of two rejections to report. An unknown issuer is reported only if there is no other reason.
func worse(a, b *bad) *bad {
	if a == nil || (b != nil && b.why != otherIssuer) {
		return b
	}
	return a
}

// pass is one request on its way through the rules.
type pass struct {
	request *policy.Request
	now     time.Time
	claims  map[string]any
	outcome Outcome
	copied  bool   // request.Headers is a copy, which may be changed
	keyless string // see Outcome.Keyless
}

// done records the result in the request, and returns the outcome. b is nil if the request is accepted.
func (p *pass) done(b *bad) Outcome {
	if b != nil {
		p.request.BadToken = b.why
		return Outcome{Status: b.status, Keyless: p.keyless}
	}
	p.request.Claims = p.claims
	return p.outcome
}

// rule verifies the tokens in a rule's locations, the last one first. It reports whether there are any, and why one is
// rejected. All must be valid, because the workload may read any of them.
func (p *pass) rule(r *rule) (tokens bool, b *bad) {
	p.sanitize(r)
	found := r.extract(p.request, p.outcome.RemoveParams)
	for _, f := range slices.Backward(found) {
		if b := p.take(r, f); b != nil {
			return true, b
		}
	}
	return len(found) > 0, nil
}

// sanitize removes headers that only a verified token may set.
func (p *pass) sanitize(r *rule) {
	for _, name := range r.sanitize {
		p.remove(name)
	}
}

// take verifies one token and applies its rule's header changes.
func (p *pass) take(r *rule, f found) *bad {
	t, b := parse(f.token)
	if b == nil {
		if b = r.verify(t, p.now); b != nil && b.why == noKeys {
			p.keyless = t.issuer
		}
	}
	if b != nil {
		return b
	}
	if r.OutputPayloadToHeader != "" {
		p.add(r.OutputPayloadToHeader, t.payload)
	}
	for _, c := range r.OutputClaimToHeaders {
		if value := claimText(t.claims, c.Claim); value != "" {
			p.add(c.Header, value)
		}
	}
	switch {
	case r.ForwardOriginalToken:
	case f.header != "":
		p.remove(f.header)
	case f.param != "":
		p.outcome.RemoveParams = collect.AppendNew(p.outcome.RemoveParams, f.param)
	}
	p.claims = r.normalised(t.claims)
	return nil
}

// own copies the headers before the first change.
func (p *pass) own() {
	if p.copied {
		return
	}
	p.copied = true
	p.request.Before = p.request.Headers
	if p.request.Before == nil {
		p.request.Before = map[string][]string{}
	}
	headers := make(map[string][]string, len(p.request.Headers)+1)
	maps.Copy(headers, p.request.Headers)
	p.request.Headers = headers
}

func (p *pass) remove(name string) {
	name = strings.ToLower(name)
	p.outcome.AddHeaders = slices.DeleteFunc(p.outcome.AddHeaders, func(h Header) bool { return h.Name == name })
	if _, ok := p.request.Headers[name]; !ok {
		return
	}
	p.own()
	delete(p.request.Headers, name)
	p.outcome.RemoveHeaders = collect.AppendNew(p.outcome.RemoveHeaders, name)
}

func (p *pass) add(name, value string) {
	name = strings.ToLower(name)
	p.own()
	p.request.Headers[name] = append(slices.Clip(p.request.Headers[name]), value)
	p.outcome.AddHeaders = append(p.outcome.AddHeaders, Header{name, value})
}
