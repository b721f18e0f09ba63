package inspect

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// algorithms are those that a JWT-SVID may have.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.ES256, jose.ES384, jose.ES512, jose.PS256, jose.PS384, jose.PS512,
}

// tokenPrefix matches what precedes a token that was copied from JSON, a script or a request, such as a quote or
// "Authorization: Bearer ".
var tokenPrefix = text.NewPattern(`(?i)^["']?(authorization:\s*)?["']?(bearer\s+)?`)

// decodeJOSE describes a JWT-SVID, a SPIFFE bundle or a bundle map. For any other text, it returns the error other.
func decodeJOSE(text string, other error) ([]block, error) {
	switch token := strings.TrimRight(tokenPrefix().ReplaceAllString(text, ""), `"'`); {
	case strings.HasPrefix(token, "ey") && strings.Count(token, ".") == 2: // `{"` in base64
		return inspectToken(strings.Join(strings.Fields(token), ""), time.Now())
	case strings.HasPrefix(text, "{") && strings.Contains(text, `"trust_domains"`):
		bundles, err := spiffebundle.ParseMap([]byte(text))
		var all []block
		for _, b := range bundles {
			all = append(all, inspectBundle(b, b.Domain.URI())...)
		}
		return all, err
	case strings.HasPrefix(text, "{") && strings.Contains(text, `"keys"`):
		unnamed, _ := trust.ParseDomain("unnamed") // a bundle does not name its trust domain
		b, err := spiffebundle.Parse(unnamed, []byte(text))
		if err != nil {
			return nil, err
		}
		var set jose.JSONWebKeySet
		if len(b.Roots)+len(b.Keys) == 0 && json.Unmarshal([]byte(text), &set) == nil && len(set.Keys) > 0 {
			return inspectKeySet(set), nil
		}
		return inspectBundle(b, ""), nil
	}
	return nil, other
}

func inspectToken(text string, now time.Time) ([]block, error) {
	var claims jwt.Claims
	token, err := jwt.ParseSigned(text, algorithms)
	if err == nil {
		err = token.UnsafeClaimsWithoutVerification(&claims)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid JWT-SVID: %w", err)
	}
	b := block{
		Type: "JWT-SVID", SPIFFEID: claims.Subject, Issuer: claims.Issuer, Audiences: claims.Audience,
		Key: token.Headers[0].Algorithm, IssuerKey: token.Headers[0].KeyID,
		Warnings: []string{"the signature was not verified"},
	}
	if _, err := trust.ParseID(claims.Subject); err != nil {
		b.find("the claim sub: %v", err)
	}
	if len(claims.Audience) == 0 || claims.Expiry == nil {
		b.find("the claims aud and exp are required")
	}
	if claims.Expiry != nil {
		b.NotAfter = new(claims.Expiry.Time().UTC())
	}
	if b.NotAfter != nil && now.After(*b.NotAfter) {
		b.find("expired")
	} else if now.Before(claims.NotBefore.Time()) {
		b.find("not yet valid")
	}
	return []block{b}, nil
}

// inspectBundle describes a bundle, and then each of its roots.
func inspectBundle(b *spiffebundle.Bundle, id string) []block {
	head := block{Type: "SPIFFE bundle", SPIFFEID: id, Warnings: b.Ignored}
	if b.HasSequence {
		head.Number = fmt.Sprint(b.Sequence)
	}
	if b.RefreshHint > 0 {
		head.RefreshHint = text.FlagValue(b.RefreshHint)
	}
	head.Keys = collect.Map(b.Keys, func(k spiffebundle.Key) string { return k.Use + ":" + k.ID })
	all := []block{head}
	for _, root := range b.Roots {
		all = append(all, inspectCertificate(root, time.Now()))
	}
	return all
}

// inspectKeySet describes a JWK Set that is no SPIFFE bundle, such as jwt_bundle.json.
func inspectKeySet(set jose.JSONWebKeySet) []block {
	b := block{Type: "JWK Set", Warnings: []string{"as a SPIFFE bundle, it has no usable key"}}
	for _, k := range set.Keys {
		b.Keys = append(b.Keys, cmp.Or(k.Use, "any")+":"+k.KeyID)
		if !k.IsPublic() {
			b.find("the key %.80q is private", k.KeyID)
		}
	}
	return []block{b}
}
