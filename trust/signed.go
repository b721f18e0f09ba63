package trust

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/internal/pki/endorsement"
)

// MaxSignedBundle and MaxSignedFederation bound the bytes that are signed, and verified.
const (
	MaxSignedBundle     = 1 << 20
	MaxSignedFederation = 1 << 20
)

// Domain separation prefixes, so that a signature is valid for only one kind of data. They must never change.
const (
	bundlePrefix     = "chancery bundle v1\n"
	federationPrefix = "chancery federation v1\n"
)

// SignedBundle is a serialized bundle that can be authenticated independently of the connection. It is signed by a key
// that readers have pinned, which is unrelated to the root keys. Callers decode the bytes after Verify.
type SignedBundle struct {
	Bundle    []byte
	Signature []byte // Ed25519
	Key       []byte // public, 32 bytes
}

// SignedFederation is a server's serialized federated bundles, signed by the same key as a SignedBundle.
type SignedFederation struct {
	Federation []byte
	Signature  []byte // Ed25519
	Key        []byte // public, 32 bytes
}

// SignBundle signs a serialized bundle.
func SignBundle(key ed25519.PrivateKey, bundle []byte) SignedBundle {
	public := key.Public().(ed25519.PublicKey)
	return SignedBundle{Bundle: bundle, Signature: ed25519.Sign(key, signedText(bundlePrefix, public, bundle)), Key: public}
}

// SignFederation signs serialized federated bundles.
func SignFederation(key ed25519.PrivateKey, federation []byte) SignedFederation {
	public := key.Public().(ed25519.PublicKey)
	return SignedFederation{Federation: federation, Signature: ed25519.Sign(key, signedText(federationPrefix, public, federation)), Key: public}
}

func signedText(prefix string, key ed25519.PublicKey, content []byte) []byte {
	sum := sha256.Sum256(key)
	text := make([]byte, 0, len(prefix)+len(sum)+len(content))
	text = append(text, prefix...)
	text = append(text, sum[:]...)
	return append(text, content...)
}

// Verify checks the signature with the pinned key. If that is nil, it uses the enclosed key, for callers that are
// enrolling and trust the connection to pin it.
func (s SignedBundle) Verify(pinned ed25519.PublicKey) error {
	return verifySigned("signed bundle", bundlePrefix, MaxSignedBundle, s.Bundle, s.Signature, s.Key, pinned)
}

// Verify checks the signature with the pinned key, which is required.
func (s SignedFederation) Verify(pinned ed25519.PublicKey) error {
	if pinned == nil {
		return errors.New("signed federation: no pinned bundle key to verify it with")
	}
	return verifySigned("signed federation", federationPrefix, MaxSignedFederation, s.Federation, s.Signature, s.Key, pinned)
}

func verifySigned(what, prefix string, most int, content, signature, key []byte, pinned ed25519.PublicKey) error {
	switch {
	case len(content) == 0:
		return fmt.Errorf("%s: payload is empty", what)
	case len(content) > most:
		return fmt.Errorf("%s: payload is too large: %d bytes (limit %d)", what, len(content), most)
	case len(key) != ed25519.PublicKeySize:
		return fmt.Errorf("%s: key has %d bytes; an Ed25519 key has %d", what, len(key), ed25519.PublicKeySize)
	case len(signature) != ed25519.SignatureSize:
		return fmt.Errorf("%s: signature has %d bytes; an Ed25519 signature has %d",
			what, len(signature), ed25519.SignatureSize)
	case pinned != nil && len(pinned) != ed25519.PublicKeySize:
		return fmt.Errorf("%s: the pinned key has %d bytes; an Ed25519 key has %d", what, len(pinned), ed25519.PublicKeySize)
	case pinned != nil && !bytes.Equal(pinned, key):
		return fmt.Errorf("%s: signed by key %s, but the pinned key is %s",
			what, KeyFingerprint(key), KeyFingerprint(pinned))
	case !ed25519.Verify(key, signedText(prefix, key, content), signature):
		return fmt.Errorf("%s: invalid signature by key %s: the data was modified in transit",
			what, KeyFingerprint(key))
	}
	return nil
}

// KeyFingerprint returns a prefix of a bundle key's SHA-256 in hex, for display and comparison.
func KeyFingerprint(key []byte) string { return endorsement.PinOf(key) }

// BundleSigner signs local and federated bundles with one key.
type BundleSigner struct{ key ed25519.PrivateKey }

// NewBundleSigner returns a signer by a key.
func NewBundleSigner(key ed25519.PrivateKey) *BundleSigner { return &BundleSigner{key} }

// Sign signs a serialized bundle.
func (s *BundleSigner) Sign(bundle []byte) SignedBundle { return SignBundle(s.key, bundle) }

// SignFederation signs serialized federated bundles.
func (s *BundleSigner) SignFederation(federation []byte) SignedFederation {
	return SignFederation(s.key, federation)
}

// Public returns the public key, which agents pin.
func (s *BundleSigner) Public() ed25519.PublicKey { return s.key.Public().(ed25519.PublicKey) }
