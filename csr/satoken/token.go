package satoken

import (
	"encoding/base64"
	"errors"
	"strings"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr"
)

// algorithms lists the accepted signature algorithms. It must never include a symmetric one or "none".
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512, jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512, jose.EdDSA,
}

// parsedToken is a well-formed token that has not been verified.
type parsedToken struct {
	token   string
	kid     string
	alg     jose.SignatureAlgorithm
	jws     *jose.JSONWebSignature // nil if the algorithm is unsupported
	payload []byte
}

// verify checks the signature, and returns the payload.
func (p *parsedToken) verify(k *key) ([]byte, error) {
	payload, err := p.jws.Verify(k.public)
	if err != nil {
		return nil, refuse(csr.ReasonTokenSignature, "the signature does not verify with key %.80q", k.id)
	}
	return payload, nil
}

// parseToken parses a compact JWS. It requires canonical base64, so that a token has only one encoding.
func parseToken(token string) (*parsedToken, error) {
	malformed := func(why string) error {
		return refuse(csr.ReasonTokenMalformed, "the token is not a compact JWS: %s", why)
	}
	parts := strings.SplitN(token, ".", 4)
	if len(parts) != 3 {
		return nil, malformed("expected three parts separated by dots")
	}
	p := &parsedToken{token: token}
	for i, part := range parts {
		if strings.ContainsAny(part, "\r\n") { // the decoder would skip them
			return nil, malformed("it contains a line break")
		}
		b, err := base64.RawURLEncoding.Strict().DecodeString(part)
		if err != nil {
			return nil, malformed("a part is not base64url")
		}
		if i == 1 {
			p.payload = b
		}
	}
	jws, err := jose.ParseSignedCompact(token, algorithms)
	if unknown, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		p.alg = unknown.Got
		if p.alg == "" {
			return nil, malformed("no algorithm in its header")
		}
		if a := strings.ToUpper(string(p.alg)); a == "NONE" || strings.HasPrefix(a, "HS") {
			return nil, refuse(csr.ReasonTokenKey, "the token's algorithm %.40q is never accepted", p.alg)
		}
		return p, nil
	}
	if err != nil || len(jws.Signatures) != 1 {
		return nil, malformed("cannot parse its header") // the error may quote the header
	}
	h := jws.Signatures[0].Protected
	if _, ok := h.ExtraHeaders["crit"]; ok {
		return nil, malformed("its header has critical extensions")
	}
	p.jws = jws
	p.kid = h.KeyID
	p.alg = jose.SignatureAlgorithm(h.Algorithm)
	return p, nil
}
