package join

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/internal/text"
)

const (
	tokenAudience = "chancery-machine"
	tokenLifetime = 5 * time.Minute
	// clockSkew is how far a machine's clock may differ from the server's.
	clockSkew = 5 * time.Minute
	maxToken  = 2 << 10
)

// Claims are those of the token with which an enrolled machine authenticates: a JWT signed by the machine's key.
type Claims struct {
	Name     string `json:"sub"`
	UID      string `json:"uid"`
	Version  uint64 `json:"ver"` // of an authority document that has the machine
	Audience string `json:"aud"`
	Expires  int64  `json:"exp"`
}

// SignToken returns a token with the given name, UID and version.
func SignToken(key ed25519.PrivateKey, c Claims, now time.Time) (string, error) {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
	if err != nil {
		return "", fmt.Errorf("signing the machine's token: %w", err)
	}
	c.Audience = tokenAudience
	c.Expires = now.Add(tokenLifetime).Unix()
	return jwt.Signed(signer).Claims(c).Serialize()
}

// Token is a parsed token of a machine. Its claims cannot be trusted before Verify.
type Token struct {
	Claims
	signed *jwt.JSONWebToken
}

// ParseToken parses a machine's token without verifying it.
func ParseToken(s string) (*Token, error) {
	if len(s) > maxToken {
		return nil, fmt.Errorf("the token has %d bytes; the limit is %d", len(s), maxToken)
	}
	signed, err := jwt.ParseSigned(s, []jose.SignatureAlgorithm{jose.EdDSA})
	t := &Token{signed: signed}
	if err != nil || signed.UnsafeClaimsWithoutVerification(&t.Claims) != nil || t.Audience != tokenAudience {
		return nil, errors.New("not the token of a machine")
	}
	return t, nil
}

// Verify checks the token's signature.
func (t *Token) Verify(key ed25519.PublicKey) error { return t.signed.Claims(key) }

// CheckTime rejects a token that has expired, or that would last longer than a machine's tokens do.
func (c Claims) CheckTime(now time.Time) error {
	if c.Expires < now.Add(-clockSkew).Unix() || c.Expires > now.Add(tokenLifetime+clockSkew).Unix() {
		return fmt.Errorf("the token of machine %s has expired, or the machine's clock is more than %s off",
			c.Name, text.FlagValue(clockSkew))
	}
	return nil
}

// RequestText returns what a machine's key signs in an EnrollRequest.
func RequestText(method string, credential []byte) []byte {
	return append([]byte("chancery enroll v1\n"+method+"\n"), credential...)
}
