package trust

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/chancery-project/chancery/trust/endorsement"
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
	Signature []byte // 64 bytes
	Key       []byte // public: 32 bytes for Ed25519, or 65 for ECDSA P-256, which a key store holds
}

// SignedFederation is a server's serialized federated bundles, signed by the same key as a SignedBundle.
type SignedFederation struct {
	Federation []byte
	Signature  []byte
	Key        []byte
}

// SignBundle signs a serialized bundle.
func SignBundle(key ed25519.PrivateKey, bundle []byte) SignedBundle {
	return NewBundleSigner(key).Sign(bundle)
}

// SignFederation signs serialized federated bundles.
func SignFederation(key ed25519.PrivateKey, federation []byte) SignedFederation {
	return NewBundleSigner(key).SignFederation(federation)
}

// signedText returns the bytes that are signed: the prefix, the SHA-256 of the public key, and the content.
func signedText(prefix string, key ed25519.PublicKey, content []byte) []byte {
	sum := sha256.Sum256(key)
	return slices.Concat([]byte(prefix), sum[:], content)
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

// verifySigned checks the size of content and its signature by key. If pinned is not nil, key must equal it. what names
// the data in errors, and most is its size limit.
func verifySigned(what, prefix string, most int, content, signature, key []byte, pinned ed25519.PublicKey) error {
	switch {
	case len(content) == 0:
		return fmt.Errorf("%s: payload is empty", what)
	case len(content) > most:
		return fmt.Errorf("%s: payload is too large: %d bytes (limit %d)", what, len(content), most)
	case !endorsement.IsKey(key):
		return fmt.Errorf("%s: key has %d bytes; an Ed25519 key has %d", what, len(key), ed25519.PublicKeySize)
	case len(signature) != ed25519.SignatureSize:
		return fmt.Errorf("%s: signature has %d bytes; an Ed25519 signature has %d",
			what, len(signature), ed25519.SignatureSize)
	case pinned != nil && !endorsement.IsKey(pinned):
		return fmt.Errorf("%s: the pinned key has %d bytes; an Ed25519 key has %d", what, len(pinned), ed25519.PublicKeySize)
	case pinned != nil && !bytes.Equal(pinned, key):
		return fmt.Errorf("%s: signed by key %s, but the pinned key is %s",
			what, KeyFingerprint(key), KeyFingerprint(pinned))
	case !endorsement.VerifyText(key, signedText(prefix, key, content), signature):
		return fmt.Errorf("%s: invalid signature by key %s: the data was modified in transit",
			what, KeyFingerprint(key))
	}
	return nil
}

// KeyFingerprint returns a prefix of a bundle key's SHA-256 in hex, for display and comparison.
func KeyFingerprint(key []byte) string { return endorsement.PinOf(key) }

// BundleSigner signs local and federated bundles with one key. A key in a key store can fail. The signature is then
// empty, and Err says why.
type BundleSigner struct {
	key    crypto.Signer
	public []byte
	failed atomic.Pointer[error] // the cause of the last failed signature
}

// NewBundleSigner returns a signer that uses an Ed25519 key.
func NewBundleSigner(key ed25519.PrivateKey) *BundleSigner { return BundleSignerOf(key) }

// BundleSignerOf is NewBundleSigner for any Ed25519 or ECDSA P-256 key.
func BundleSignerOf(key crypto.Signer) *BundleSigner {
	return &BundleSigner{key: key, public: endorsement.PublicKey(key)}
}

// sign returns the signature of a text, or nil after recording the error for Err.
func (s *BundleSigner) sign(text []byte) []byte {
	signature, err := endorsement.SignText(s.key, text)
	if err != nil {
		s.failed.Store(new(fmt.Errorf("signing with bundle key %s: %w", KeyFingerprint(s.public), err)))
	}
	return signature
}

// Err takes a signature that this signer has returned. If that is empty, it returns why signing failed, and otherwise
// nil.
func (s *BundleSigner) Err(signature []byte) error {
	if cause := s.failed.Load(); len(signature) == 0 && cause != nil {
		return *cause
	}
	return nil
}

// Sign signs a serialized bundle.
func (s *BundleSigner) Sign(bundle []byte) SignedBundle {
	return SignedBundle{Bundle: bundle, Signature: s.sign(signedText(bundlePrefix, s.public, bundle)), Key: s.public}
}

// SignFederation signs serialized federated bundles.
func (s *BundleSigner) SignFederation(federation []byte) SignedFederation {
	signature := s.sign(signedText(federationPrefix, s.public, federation))
	return SignedFederation{Federation: federation, Signature: signature, Key: s.public}
}

// Public returns the public key, which agents pin. Despite the type, it may be a P-256 key; see SignedBundle.
func (s *BundleSigner) Public() ed25519.PublicKey { return s.public }
