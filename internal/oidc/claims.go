package oidc

import (
	"encoding/json/v2"
	"errors"
	"strings"

	"github.com/go-jose/go-jose/v4"
)

// UnverifiedClaims decodes the claims of a JWT, whatever its algorithm and its signature, which a user may have blanked
// out. Nothing that grants access may rely on the result. The error never quotes the token.
func UnverifiedClaims(token string, claims any) error {
	unsigned := token[:strings.LastIndexByte(token, '.')+1]
	// The parser needs a list of algorithms. If the token has another, parse it again with that one.
	jws, err := jose.ParseSignedCompact(unsigned, []jose.SignatureAlgorithm{jose.ES256, jose.RS256})
	if other, ok := errors.AsType[*jose.ErrUnexpectedSignatureAlgorithm](err); ok {
		jws, err = jose.ParseSignedCompact(unsigned, []jose.SignatureAlgorithm{other.Got})
	}
	if err != nil {
		return errors.New("it is not a JWT (three parts separated by dots)")
	}
	if json.Unmarshal(jws.UnsafePayloadWithoutVerification(), claims) != nil {
		return errors.New("it is not a JWT (its claims are malformed)")
	}
	return nil
}
