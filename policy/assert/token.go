package assert

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
	"github.com/chancery-project/chancery/policy/witness"
)

// Present adds a token to a query's request and verifies the request's tokens against the set's RequestAuthentications.
// claims simulate a signed, unexpired token. token is a complete JWT, which is put where its issuer's rule expects it.
// Missing keys are a KeylessError.
func Present(set *policy.Set, q policy.Query, claims map[string]any, token string, now time.Time) (policy.Query, error) {
	if q.Request == nil {
		return q, nil
	}
	set = set.ForService(q.Service)
	r := *q.Request
	q.Request = &r
	if claims != nil {
		witness.Authenticate(&r, set.Requests, claims, nil)
		return q, nil
	}
	if token != "" {
		if err := place(&r, set, token); err != nil {
			return q, err
		}
	}
	if out := jwt.New(set.Requests).Verify(&r, now); out.Keyless != "" {
		return q, &KeylessError{out.Keyless}
	}
	return q, nil
}

// KeylessError reports that a token cannot be verified because its issuer's keys are not available. It is an error
// rather than a denial, which would be a guess.
type KeylessError struct{ Issuer string }

// Error names the issuer.
func (e *KeylessError) Error() string {
	return fmt.Sprintf(
		"cannot verify a token from %q: that issuer's keys are fetched by a server and are not available here",
		e.Issuer)
}

// place puts a token where the rule for its issuer looks for it, or else where tokens usually are.
func place(r *policy.Request, set *policy.Set, token string) error {
	issuer, err := issuerOf(token)
	if err != nil {
		return err
	}
	r.Headers = maps.Clone(r.Headers)
	if r.Headers == nil {
		r.Headers = map[string][]string{}
	}
	switch rule := ruleFor(set, issuer); {
	case len(rule.FromHeaders) > 0:
		h := rule.FromHeaders[0]
		r.Headers[strings.ToLower(h.Name)] = []string{h.Prefix + token}
	case len(rule.FromParams) > 0:
		path, query, has := strings.Cut(r.Path, "?")
		if has {
			query += "&"
		}
		r.Path = path + "?" + query + url.QueryEscape(rule.FromParams[0]) + "=" + token
	case len(rule.FromCookies) > 0:
		r.Headers["cookie"] = append(r.Headers["cookie"], rule.FromCookies[0]+"="+token)
	default:
		r.Headers["authorization"] = []string{"Bearer " + token}
	}
	return nil
}

// ruleFor returns the first rule that names an issuer, or else the first that accepts any, or else the zero rule. A
// required rule comes before any other.
func ruleFor(set *policy.Set, issuer string) policy.JWTRule {
	required := func(r policy.JWTRule) bool { return r.Required }
	rules := append(collect.Filter(set.JWTRules(), required), set.JWTRules()...)
	if named := collect.FindPointer(rules, func(r *policy.JWTRule) bool { return r.Issuer == issuer }); named != nil {
		return *named
	}
	return collect.Find(rules, func(r policy.JWTRule) bool { return r.Accepts(issuer) })
}

// maxToken bounds a token, in bytes.
const maxToken = 64 << 10

// issuerOf returns a token's unverified issuer. The error does not quote the token.
func issuerOf(token string) (string, error) {
	var claims struct {
		Issuer string `json:"iss"`
	}
	if len(token) > maxToken || oidc.UnverifiedClaims(token, &claims) != nil {
		return "", errors.New("the token is not a JWT; it should be three base64url parts separated by dots")
	}
	return claims.Issuer, nil
}
