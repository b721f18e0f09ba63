package jwtkeys

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
)

// keyTypes has the algorithms of JWT-SVIDs, with the type of their keys.
var keyTypes = map[jose.SignatureAlgorithm]ca.KeyType{jose.ES256: ca.P256, jose.ES384: ca.P384, jose.RS256: ca.RSA}

// algorithmFor returns the algorithm with which a key signs, or an empty string if there is none.
func algorithmFor(public crypto.PublicKey) jose.SignatureAlgorithm {
	switch key := public.(type) {
	case *ecdsa.PublicKey:
		if key.Curve == elliptic.P256() {
			return jose.ES256
		} else if key.Curve == elliptic.P384() {
			return jose.ES384
		}
	case *rsa.PublicKey:
		if n := key.N.BitLen(); n >= 2048 && n <= 4096 {
			return jose.RS256
		}
	}
	return ""
}

// nextAlgorithm returns the algorithm of the next key. It is the configured one, unless the document's format does not
// allow that yet. Keys then go on rotating with the algorithm that they have.
func (c *Controller) nextAlgorithm(doc *document.Document) jose.SignatureAlgorithm {
	if c.settings.algorithm != jose.ES384 || doc.Format >= document.FormatES384 {
		return c.settings.algorithm
	}
	if all := c.stateOf(doc).JWTKeys; len(all) > 0 && algorithmOf(&all[len(all)-1]) == jose.RS256 {
		return jose.RS256
	}
	return jose.ES256
}

// algorithmProblems reports a configured algorithm that waits for the document's format.
func (c *Controller) algorithmProblems() []health.Finding {
	doc := c.env.Authority.Document()
	if c.settings == nil || c.nextAlgorithm(doc) == c.settings.algorithm {
		return nil
	}
	return []health.Finding{health.Found("jwt.key-type", health.Warning, "jwt.keyType",
		"is %s, but tokens are signed with %s until `chancery state upgrade` raises the state's format from %d to %d",
		c.settings.algorithm, c.nextAlgorithm(doc), doc.Format, document.FormatES384)}
}
