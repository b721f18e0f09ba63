package jwtkeys

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/ca"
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
