// Package endorsement binds a server's certificate to its CA's bundle key.
//
// A root does not identify a server: any CA under the same root can sign the server's SPIFFE ID. So a server also shows
// a signature of its certificate by the bundle key, which only this CA's replicas have. The client checks it during the
// TLS handshake, before it sends a credential. It needs only the CA pin for that, which no rotation or restore changes.
//
// A list of the CA's issuers could not replace the endorsement. It would be stale in an agent that missed a rotation,
// and would accept a stolen issuer. Signed bundles require the endorsement only from document format 9, on which no
// server without one can start.
package endorsement

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
)

// ALPN is a pseudo-protocol by which a client asks for the endorsement. It is never negotiated. The server answers in
// the place of an OCSP staple, which crypto/tls treats as opaque. Other clients never get one.
const ALPN = "chancery-endorsement"

// prefix separates this signature from the others by the bundle key. It must never change.
const prefix = "chancery server v1\n"

// An endorsement consists of the public key, one byte of flags, and the signature.
const (
	flagsAt     = ed25519.PublicKeySize
	signatureAt = flagsAt + 1
	size        = signatureAt + ed25519.SignatureSize

	sharedRoot = 1
)

// Func returns the endorsement of a server's certificate, or nil if the server has no bundle key.
type Func = func(leaf *x509.Certificate) []byte

// PinOf returns the CA pin of a public bundle key: a prefix of its SHA-256, in hex.
func PinOf(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:pinSize])
}

func signedText(header []byte, leaf *x509.Certificate) []byte {
	sum := sha256.Sum256(leaf.Raw)
	return slices.Concat([]byte(prefix), header, sum[:])
}

// Sign endorses a server's certificate. shared tells clients that other CAs may be under the same root.
func Sign(key ed25519.PrivateKey, leaf *x509.Certificate, shared bool) []byte {
	header := slices.Concat(key.Public().(ed25519.PublicKey), []byte{0})
	if shared {
		header[flagsAt] = sharedRoot
	}
	return append(header, ed25519.Sign(key, signedText(header, leaf))...)
}

// Attach adds the endorsement to a certificate if the client asked for it. endorse may be nil.
func Attach(c *tls.Certificate, hello *tls.ClientHelloInfo, endorse Func) *tls.Certificate {
	if endorse != nil && slices.Contains(hello.SupportedProtos, ALPN) {
		c.OCSPStaple = endorse(c.Leaf)
	}
	return c
}

// Error means that the key with the expected pin has not endorsed a server.
type Error struct {
	Want string // the expected pin
	Got  string // the pin of the key that did endorse it; empty if none did
}

// Error implements error.
func (e *Error) Error() string {
	if e.Got != "" {
		return fmt.Sprintf("the server belongs to another CA: it is endorsed by key %s, but the pinned key is %s",
			e.Got, e.Want)
	}
	return fmt.Sprintf("the server is not endorsed by the pinned key %s: its certificate is from another CA under the "+
		"same root, or it runs a release before 0.4.0", e.Want)
}

// signer returns the pin of the key that endorsed the peer, or "".
func signer(cs tls.ConnectionState) string {
	e := cs.OCSPResponse
	if len(e) != size || len(cs.PeerCertificates) == 0 ||
		!ed25519.Verify(e[:flagsAt], signedText(e[:signatureAt], cs.PeerCertificates[0]), e[signatureAt:]) {
		return ""
	}
	return PinOf(e[:flagsAt])
}

// Verify returns an *Error unless the key with this pin endorsed the peer's certificate. An empty pin accepts any
// peer. The caller also verifies the chain, which limits an endorsement to the certificate's lifetime.
func Verify(cs tls.ConnectionState, pin string) error {
	if pin == "" {
		return nil
	}
	if got := signer(cs); got != pin {
		return &Error{Want: pin, Got: got}
	}
	return nil
}

// SharedRoot reports whether the peer claims that other CAs may be under its root. It is only a reason for a warning.
func SharedRoot(cs tls.ConnectionState) bool {
	return len(cs.OCSPResponse) == size && cs.OCSPResponse[flagsAt]&sharedRoot != 0
}
