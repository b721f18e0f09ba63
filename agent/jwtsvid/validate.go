package jwtsvid

import (
	"encoding/base64"
	stdjson "encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/json" // case-sensitive, and rejects duplicate names

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

const (
	// MaxToken is the size of the largest token that is validated. It fits the largest that a server signs.
	MaxToken = 256 << 10
	// clockSkew is the leeway for nbf. There is none for exp.
	clockSkew = time.Minute
)

// algorithms are those of the JWT-SVID standard, section 2.1.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.ES256, jose.ES384, jose.ES512, jose.PS256, jose.PS384, jose.PS512,
}

// invalid is the rejection of a token.
type invalid struct {
	reason string // stable, and a metric label
	detail string
}

func rejected(reason, format string, args ...any) *invalid {
	return &invalid{reason, fmt.Sprintf(format, args...)}
}

// validate applies the rules of the JWT-SVID standard. The errors of parsers are not passed on, since they quote input.
func (s *keySets) validate(token, audience string, now time.Time) (id trust.ID, claims map[string]any, _ *invalid) {
	if len(token) > MaxToken {
		return id, nil, rejected("malformed", "the token has %d bytes; the limit is %d", len(token), MaxToken)
	}
	parts := strings.SplitN(token, ".", 4)
	if len(parts) != 3 || slices.ContainsFunc(parts, notBase64) {
		return id, nil, rejected("malformed", "the token is not a JWS in compact serialization")
	}
	header := decodeObject(parts[0])
	claims = decodeObject(parts[1])
	if header == nil || claims == nil {
		return id, nil, rejected("malformed", "the header and the claims must be JSON objects with unique names")
	}
	if why := checkHeader(header); why != nil {
		return id, nil, why
	}
	subject, _ := claims["sub"].(string)
	id, err := trust.ParseID(subject)
	if err != nil {
		return id, nil, rejected("subject", "the sub claim must be the SPIFFE ID of a workload")
	}
	if why := s.verify(token, id.Domain(), header); why != nil {
		return id, nil, why
	}
	if why := checkLifetime(claims, now); why != nil {
		return id, nil, why
	}
	return id, claims, checkAudience(claims["aud"], audience)
}

// notBase64 also rejects line breaks and unused bits, which would give one token several spellings.
func notBase64(part string) bool {
	_, err := base64.RawURLEncoding.Strict().DecodeString(part)
	return err != nil || strings.ContainsAny(part, "\r\n")
}

// decodeObject returns nil unless part is an encoded JSON object.
func decodeObject(part string) (object map[string]any) {
	data, _ := base64.RawURLEncoding.DecodeString(part)
	if !stdjson.Valid(data) || json.Unmarshal(data, &object) != nil { // only the first limits nesting
		return nil
	}
	return object
}

func checkHeader(header map[string]any) *invalid {
	if alg, _ := header["alg"].(string); !slices.Contains(algorithms, jose.SignatureAlgorithm(alg)) {
		return rejected("algorithm", "alg must be one of %v", algorithms)
	}
	for name, value := range header {
		s, isString := value.(string)
		switch {
		case name != "alg" && name != "kid" && name != "typ":
			return rejected("header", "the header may have only alg, kid and typ")
		case !isString:
			return rejected("header", "%s must be a string", name)
		case name == "typ" && s != "JWT" && s != "JOSE":
			return rejected("header", "typ must be JWT or JOSE")
		}
	}
	return nil
}

// verify checks the signature with the keys of one trust domain: that with the header's kid, or all if it has none.
func (s *keySets) verify(token string, domain trust.Domain, header map[string]any) *invalid {
	keys := s.keys[domain]
	if len(keys) == 0 {
		return rejected("trust_domain", "there are no JWT keys for trust domain %s", domain)
	}
	keyID, named := header["kid"].(string)
	if named && !s.has(domain, keyID) {
		return rejected("key", "the token's key is not in the bundle of %s; it may be retired or tainted", domain)
	}
	signed, err := jose.ParseSignedCompact(token, algorithms)
	if err != nil {
		return rejected("malformed", "the token is not a JWS in compact serialization")
	}
	for _, k := range keys {
		if named && k.KeyID != keyID {
			continue
		}
		if _, err := signed.Verify(k.Key); err == nil {
			return nil
		}
	}
	return rejected("signature", "the signature does not verify against the bundle of %s", domain)
}

func checkLifetime(claims map[string]any, now time.Time) *invalid {
	seconds := float64(now.UnixMilli()) / 1000
	expiry, ok := claims["exp"].(float64)
	if !ok {
		return rejected("expiry", "the exp claim is required and must be a number")
	}
	if seconds >= expiry {
		return rejected("expired", "the token expired at %s", text.Time(time.Unix(int64(max(expiry, 0)), 0)))
	}
	if value, present := claims["nbf"]; present {
		if start, ok := value.(float64); !ok || start > seconds+clockSkew.Seconds() {
			return rejected("not_yet_valid", "the nbf claim is in the future or not a number")
		}
	}
	return nil
}

func checkAudience(claim any, audience string) *invalid {
	list, isList := claim.([]any)
	if !isList {
		list = []any{claim}
	}
	if len(list) == 0 || slices.ContainsFunc(list, func(v any) bool { _, ok := v.(string); return !ok }) {
		return rejected("audience", "the aud claim is required and must be one or more strings")
	}
	if !slices.Contains(list, any(audience)) {
		// Not quoted: a caller that swaps its arguments would find the token in its logs.
		return rejected("audience", "the aud claim does not include the expected audience")
	}
	return nil
}
