package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/rsa"
	"fmt"

	"github.com/chancery-project/chancery/ca/tbs"
)

// KeyType names a kind of key as profiles and configs do.
type KeyType string

// The key types. RSA covers every size from 2,048 to 8,192 bits. The ML-DSA types are post-quantum (FIPS 204,
// RFC 9881). A leaf gets one only from an issuer whose SVIDKeyType it is.
const (
	P256    KeyType = "p256"
	P384    KeyType = "p384"
	Ed25519 KeyType = "ed25519"
	RSA     KeyType = "rsa"
	MLDSA65 KeyType = "mldsa65"
	MLDSA87 KeyType = "mldsa87"
)

// PostQuantum reports whether t is an ML-DSA type.
func (t KeyType) PostQuantum() bool { return t == MLDSA65 || t == MLDSA87 }

const (
	minRSABits = 2048
	maxRSABits = 8192 // verifying larger keys costs every peer
)

// ParseKeyType reads the name of a key type.
func ParseKeyType(s string) (KeyType, error) {
	switch t := KeyType(s); t {
	case P256, P384, Ed25519, RSA, MLDSA65, MLDSA87:
		return t, nil
	}
	return "", fmt.Errorf("unknown key type %q; use p256, p384, ed25519, rsa, mldsa65 or mldsa87", s)
}

// TypeOf returns the type of a public key, or an error that says why such a key is never certified. That an ECDSA key
// is a point of its curve is checked where keys are parsed, and again where Prepare encodes them.
func TypeOf(pub crypto.PublicKey) (KeyType, error) {
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		switch k.Curve {
		case elliptic.P256():
			return P256, nil
		case elliptic.P384():
			return P384, nil
		}
		return "", fmt.Errorf("ECDSA curve %s is not accepted; use P-256 or P-384", k.Curve.Params().Name)
	case ed25519.PublicKey:
		return Ed25519, nil
	case *rsa.PublicKey:
		if n := k.N.BitLen(); n < minRSABits || n > maxRSABits {
			return "", fmt.Errorf("RSA key has %d bits; use %d to %d", n, minRSABits, maxRSABits)
		}
		if k.E < 65537 || k.E%2 == 0 {
			return "", fmt.Errorf("RSA exponent %d is not accepted; use 65537", k.E)
		}
		return RSA, nil
	case *mldsa.PublicKey:
		switch k.Parameters() {
		case mldsa.MLDSA65():
			return MLDSA65, nil
		case mldsa.MLDSA87():
			return MLDSA87, nil
		}
		return "", fmt.Errorf("%s keys are not accepted; use ML-DSA-65 or ML-DSA-87", k.Parameters())
	}
	return "", fmt.Errorf("keys of type %T are not accepted; use ECDSA P-256 or P-384, Ed25519, or RSA", pub)
}

// GenerateKey makes a new private key; RSA keys have 2,048 bits.
func GenerateKey(t KeyType) (crypto.Signer, error) {
	switch t {
	case P256:
		return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case P384:
		return ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case Ed25519:
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	case RSA:
		return rsa.GenerateKey(rand.Reader, minRSABits)
	case MLDSA65:
		return mldsa.GenerateKey(mldsa.MLDSA65())
	case MLDSA87:
		return mldsa.GenerateKey(mldsa.MLDSA87())
	}
	return nil, fmt.Errorf("unknown key type %q", t)
}

// algorithmOf returns how an issuing key signs.
func algorithmOf(pub crypto.PublicKey) (tbs.Algorithm, error) {
	if _, err := TypeOf(pub); err != nil && !adoptable(pub) {
		return tbs.Algorithm{}, fmt.Errorf("issuing key: %w", err)
	}
	return tbs.AlgorithmOf(pub)
}

// adoptable reports whether an existing CA may sign with a key that Chancery would not certify itself.
func adoptable(pub crypto.PublicKey) bool {
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		return k.Curve == elliptic.P521()
	case *rsa.PublicKey:
		return k.N.BitLen() >= minRSABits && k.N.BitLen() <= maxRSABits
	}
	return false
}
