package envoytest

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	"github.com/go-jose/go-jose/v4"
)

// jwt evaluates jwt_authn. Without Wire it trusts the query, and rejects its BadToken or MissingToken if there is any
// provider.
func (t *traffic) jwt(m *jwtv3.JwtAuthentication) error {
	if m.GetFilterStateRules() != nil || len(m.GetRequirementMap()) > 0 {
		return errors.New("requirements by name or filter state are not supported")
	}
	if (m.GetBypassCorsPreflight() && t.preflight()) || len(m.GetRules()) == 0 {
		return nil
	}
	if !t.o.Wire {
		rejected := t.Request.BadToken != "" || t.Request.MissingToken != nil
		if rejected && len(m.GetProviders()) > 0 {
			t.result.deny(jwtFilter, statusNoToken)
		}
		return nil
	}
	for _, r := range m.GetRules() {
		prefix, ok := r.GetMatch().GetPathSpecifier().(*routev3.RouteMatch_Prefix)
		if !ok || len(r.GetMatch().GetHeaders())+len(r.GetMatch().GetQueryParameters()) > 0 {
			return fmt.Errorf("a rule for %v is not supported", r.GetMatch())
		}
		if !strings.HasPrefix(withoutQuery(t.path), prefix.Prefix) {
			continue
		}
		v := &verification{t: t, providers: m.GetProviders(), metadata: map[string]any{}}
		status, err := v.requirement(r.GetRequires(), nil)
		if err != nil {
			return err
		}
		if status != "" {
			t.result.deny(jwtFilter+" "+status, statusNoToken)
			return nil
		}
		for key, claims := range v.metadata {
			t.set(jwtFilter, key, claims)
		}
		return nil
	}
	return nil
}

func (t *traffic) preflight() bool {
	return t.Request.Method == "OPTIONS" && strings.Join(t.headers["origin"], "") != "" && strings.Join(t.headers["access-control-request-method"], "") != ""
}

// verification checks one request's tokens. A status is the failure reason, or empty on success.
type verification struct {
	t         *traffic
	providers map[string]*jwtv3.JwtProvider
	metadata  map[string]any
	removed   []string // accepted tokens that are not forwarded, which later providers do not see
}

// tokens returns the tokens that are still in a provider's locations.
func (v *verification) tokens(p *jwtv3.JwtProvider) ([]string, error) {
	all, err := v.t.tokens(p)
	return slices.DeleteFunc(all, func(token string) bool { return slices.Contains(v.removed, token) }), err
}

const missed = "Jwt is missing"

// requirement evaluates a requirement, and returns its status. siblings are the providers listed beside an
// allow_missing.
func (v *verification) requirement(r *jwtv3.JwtRequirement, siblings []string) (string, error) {
	switch r := r.GetRequiresType().(type) {
	case nil:
		return "", nil
	case *jwtv3.JwtRequirement_ProviderName:
		return v.provider(r.ProviderName)
	case *jwtv3.JwtRequirement_RequiresAny:
		return v.any(r.RequiresAny)
	case *jwtv3.JwtRequirement_RequiresAll:
		for _, of := range r.RequiresAll.GetRequirements() {
			if status, err := v.requirement(of, nil); err != nil || status != "" {
				return status, err
			}
		}
		return "", nil
	case *jwtv3.JwtRequirement_AllowMissing:
		return v.missing(siblings)
	}
	return "", fmt.Errorf("requirement type %T is not supported", r.GetRequiresType())
}

// any passes if one requirement does. allow_missing is tried last, with the providers listed beside it.
func (v *verification) any(r *jwtv3.JwtRequirementOrList) (string, error) {
	var siblings []string
	var last *jwtv3.JwtRequirement
	status := ""
	for _, of := range r.GetRequirements() {
		if of.GetAllowMissing() != nil {
			last = of
			continue
		}
		if name := of.GetProviderName(); name != "" {
			siblings = append(siblings, name)
		}
		var err error
		if status, err = v.requirement(of, nil); err != nil || status == "" {
			return status, err
		}
	}
	if last != nil {
		return v.requirement(last, siblings)
	}
	return status, nil
}

// provider requires at least one token at the provider's locations, and all of them valid.
func (v *verification) provider(name string) (string, error) {
	p := v.providers[name]
	if p == nil {
		return "", fmt.Errorf("provider %s is not defined", name)
	}
	tokens, err := v.tokens(p)
	if err != nil || len(tokens) == 0 {
		return missed, err
	}
	for _, token := range slices.Backward(tokens) {
		if status, err := v.token(token, p); err != nil || status != "" {
			return status, err
		}
	}
	return "", nil
}

// missing evaluates allow_missing: it requires no token, or a valid one, at the providers' locations. Several tokens
// are checked in reverse order, and the status of the last check, which is that of the first token found, decides.
func (v *verification) missing(of []string) (string, error) {
	type found struct {
		token string
		by    []*jwtv3.JwtProvider
	}
	var all []found
	for _, name := range of {
		p := v.providers[name]
		tokens, err := v.tokens(p)
		if err != nil {
			return "", err
		}
		for _, token := range tokens {
			if i := slices.IndexFunc(all, func(f found) bool { return f.token == token }); i >= 0 {
				all[i].by = append(all[i].by, p)
			} else {
				all = append(all, found{token, []*jwtv3.JwtProvider{p}})
			}
		}
	}
	status := ""
	for _, f := range slices.Backward(all) {
		status = "Jwt issuer is not configured"
		for _, p := range f.by {
			if p.GetIssuer() == "" || issuerOf(f.token) == p.GetIssuer() {
				var err error
				if status, err = v.token(f.token, p); err != nil {
					return "", err
				}
				break
			}
		}
	}
	return status, nil
}

// tokens returns the tokens in the headers, parameters and cookies that a provider reads.
func (t *traffic) tokens(p *jwtv3.JwtProvider) ([]string, error) {
	headers := p.GetFromHeaders()
	params := p.GetFromParams()
	if len(headers)+len(params)+len(p.GetFromCookies()) == 0 {
		headers = []*jwtv3.JwtHeader{{Name: "Authorization", ValuePrefix: "Bearer "}}
		params = []string{"access_token"}
	}
	var out []string
	for _, h := range headers {
		values := t.headerValues(h.GetName())
		if len(values) == 0 {
			continue
		}
		value := strings.Join(values, ",")
		if h.GetValuePrefix() != "" {
			_, after, ok := strings.Cut(value, h.GetValuePrefix())
			if !ok {
				continue
			}
			value = after
			if i := strings.IndexFunc(value, func(r rune) bool { return r > 127 || (!isAlnum(byte(r)) && !strings.ContainsRune("-_.", r)) }); i >= 0 {
				value = value[:i]
			}
		}
		out = append(out, value)
	}
	if _, query, ok := strings.Cut(t.path, "?"); ok && len(params) > 0 {
		values, err := url.ParseQuery(query)
		if err != nil {
			return nil, fmt.Errorf("query parameters %q: %w", query, err)
		}
		for _, name := range params {
			if values.Has(name) {
				out = append(out, values.Get(name))
			}
		}
	}
	for _, name := range p.GetFromCookies() {
		for _, c := range strings.Split(strings.Join(t.headers["cookie"], "; "), ";") {
			if n, value, _ := strings.Cut(strings.TrimSpace(c), "="); n == name {
				out = append(out, strings.Trim(value, `"`))
			}
		}
	}
	return out, nil
}

func issuerOf(token string) string {
	var c struct{ Iss string }
	if s, err := parse(token); err == nil {
		_ = json.Unmarshal(s.UnsafePayloadWithoutVerification(), &c) // what is no JSON has no issuer
	}
	return c.Iss
}

func parse(token string) (*jose.JSONWebSignature, error) {
	return jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{
		jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512, jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
	})
}

// token verifies a token for a provider, and returns its status. It keeps a valid token's claims for the metadata.
func (v *verification) token(token string, p *jwtv3.JwtProvider) (string, error) {
	payload, status, err := signedPayload(token, p.GetLocalJwks().GetInlineString())
	if err != nil || status != "" {
		return status, err
	}
	var claims map[string]any
	if err := json.Unmarshal(payload, &claims); err != nil {
		return "Jwt payload is not an object", nil
	}
	if iss, _ := claims["iss"].(string); p.GetIssuer() != "" && iss != p.GetIssuer() {
		return "Jwt issuer is not configured", nil
	}
	const skew = 60 * time.Second
	if exp, ok := claims["exp"].(float64); ok && v.t.o.Now.Add(-skew).Unix() > int64(exp) {
		return "Jwt is expired", nil
	}
	if nbf, ok := claims["nbf"].(float64); ok && v.t.o.Now.Add(skew).Unix() < int64(nbf) {
		return "Jwt not yet valid", nil
	}
	if !audience(claims["aud"], p.GetAudiences()) {
		return "Audiences in Jwt are not allowed", nil
	}
	for _, name := range p.GetNormalizePayloadInMetadata().GetSpaceDelimitedClaims() {
		if text, ok := claims[name].(string); ok {
			list := []any{}
			for _, word := range strings.Fields(text) {
				list = append(list, word)
			}
			claims[name] = list
		}
	}
	if !p.GetForward() && len(p.GetFromCookies()) == 0 { // Envoy removes no cookie
		v.removed = append(v.removed, token)
	}
	if p.GetPayloadInMetadata() != "" {
		v.metadata[p.GetPayloadInMetadata()] = claims
	}
	return "", nil
}

func audience(aud any, want []string) bool {
	if len(want) == 0 {
		return true
	}
	list, ok := aud.([]any)
	if !ok {
		list = []any{aud}
	}
	return slices.ContainsFunc(list, func(a any) bool {
		s, ok := a.(string)
		return ok && slices.Contains(want, s)
	})
}

// signed caches verified payloads by token and key set, because tests repeat the same ones.
var signed sync.Map

// signedPayload returns a token's payload, or the status that explains why its signature is rejected.
func signedPayload(token, jwks string) (payload []byte, status string, err error) {
	key := [2]string{token, jwks}
	if p, ok := signed.Load(key); ok {
		return p.([]byte), "", nil
	}
	s, err := parse(token)
	if err != nil {
		return nil, "Jwt is not in the form of Header.Payload.Signature", nil
	}
	var keys jose.JSONWebKeySet
	if err := json.Unmarshal([]byte(jwks), &keys); err != nil {
		return nil, "", fmt.Errorf("local_jwks: %w", err)
	}
	for _, k := range keys.Keys {
		if kid := s.Signatures[0].Header.KeyID; kid != "" && k.KeyID != "" && k.KeyID != kid {
			continue
		}
		if payload, err = s.Verify(k); err == nil {
			signed.Store(key, payload)
			return payload, "", nil
		}
	}
	return nil, "Jwt verification fails", nil
}
