package endorsement

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/asn1"
	"fmt"
	"math/big"
)

// A bundle key is Ed25519, or ECDSA P-256 if it is in a key store, because most HSMs and KMSs lack Ed25519. The length
// of the public key tells them apart.

// SignatureSize is the size of a signature by either type. That of ECDSA is r and s, of 32 bytes each.
const SignatureSize = ed25519.SignatureSize

const p256Size = 65 // an uncompressed point

// IsKey reports whether a public key has the size of a supported type.
func IsKey(key []byte) bool { return len(key) == ed25519.PublicKeySize || len(key) == p256Size }

// PublicKey returns the encoded public key of a signer, or nil if its type is not supported.
func PublicKey(key crypto.Signer) []byte {
	switch public := key.Public().(type) {
	case ed25519.PublicKey:
		return public
	case *ecdsa.PublicKey:
		if point, err := public.Bytes(); err == nil && public.Curve == elliptic.P256() {
			return point
		}
	}
	return nil
}

// SignText signs a text, which must start with a prefix that no other kind of text has.
func SignText(key crypto.Signer, text []byte) ([]byte, error) {
	if _, is := key.Public().(ed25519.PublicKey); is {
		return crypto.SignMessage(key, rand.Reader, text, crypto.Hash(0))
	}
	der, err := crypto.SignMessage(key, rand.Reader, text, crypto.SHA256)
	if err != nil {
		return nil, err
	}
	var pair struct{ R, S *big.Int }
	if _, err := asn1.Unmarshal(der, &pair); err != nil || max(pair.R.BitLen(), pair.S.BitLen()) > 256 {
		return nil, fmt.Errorf("the key store returned a malformed signature of %d bytes", len(der))
	}
	signature := make([]byte, SignatureSize)
	pair.R.FillBytes(signature[:SignatureSize/2])
	pair.S.FillBytes(signature[SignatureSize/2:])
	return signature, nil
}

// VerifyText reports whether a signature is that of a public key.
func VerifyText(key, text, signature []byte) bool {
	if len(signature) != SignatureSize {
		return false
	}
	if len(key) == ed25519.PublicKeySize {
		return ed25519.Verify(key, text, signature)
	}
	public, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), key)
	if err != nil {
		return false
	}
	sum := sha256.Sum256(text)
	r := new(big.Int).SetBytes(signature[:SignatureSize/2])
	s := new(big.Int).SetBytes(signature[SignatureSize/2:])
	return ecdsa.Verify(public, sum[:], r, s)
}
