package endorsement

import (
	"crypto"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
)

// Pseudo-protocols, which are never negotiated. By ALPN a client asks for the endorsement, and by HistoryALPN also for
// the key history. The server answers in the place of an OCSP staple, which crypto/tls treats as opaque. Other clients
// never get one.
const (
	ALPN        = "chancery-endorsement"
	HistoryALPN = "chancery-key-history"
)

// RequestProtocols returns a client's protocols, followed by those that ask for the endorsement and the history.
func RequestProtocols(protocols ...string) []string {
	return slices.Concat(protocols, []string{ALPN, HistoryALPN})
}

// prefix separates this signature from the others by the bundle key. It must never change.
const prefix = "chancery server v1\n"

// An endorsement consists of the public key, one byte of flags, and the signature. sharedRoot is the only flag.
const sharedRoot = 1

// Func returns the staple for a server's certificate, or nil if the server has no bundle key.
type Func = func(leaf *x509.Certificate) []byte

// PinOf returns the CA pin of a public bundle key: a prefix of its SHA-256, in hex.
func PinOf(key []byte) string {
	sum := sha256.Sum256(key)
	return hex.EncodeToString(sum[:pinSize])
}

// signedText returns the bytes that an endorsement signs. header is the public key followed by the flags.
func signedText(header []byte, leaf *x509.Certificate) []byte {
	sum := sha256.Sum256(leaf.Raw)
	return slices.Concat([]byte(prefix), header, sum[:])
}

// Sign endorses a server's certificate. shared tells clients that other CAs may be under the same root. It returns nil
// if the key does not sign.
func Sign(key crypto.Signer, leaf *x509.Certificate, shared bool) []byte {
	header := slices.Concat(PublicKey(key), []byte{0})
	if shared {
		header[len(header)-1] = sharedRoot
	}
	signature, err := SignText(key, signedText(header, leaf))
	if err != nil {
		return nil
	}
	return append(header, signature...)
}

// Staple returns the length of an endorsement in one byte, that endorsement, and a key history.
func Staple(endorsement, history []byte) []byte {
	return slices.Concat([]byte{byte(len(endorsement))}, endorsement, history)
}

// split reverses Staple. Both results are nil if the staple is empty or truncated.
func split(staple []byte) (endorsement, history []byte) {
	if len(staple) == 0 || int(staple[0]) >= len(staple) {
		return nil, nil
	}
	end := 1 + int(staple[0])
	return staple[1:end], staple[end:]
}

// Attach adds the endorsement to a certificate if the client asked for it. endorse may be nil.
func Attach(c *tls.Certificate, hello *tls.ClientHelloInfo, endorse Func) *tls.Certificate {
	if endorse == nil || !slices.Contains(hello.SupportedProtos, ALPN) {
		return c
	}
	c.OCSPStaple = endorse(c.Leaf)
	// An unsupported agent asks only for the endorsement, and gets it in the bare form. It must be able to connect, to
	// be told that it is refused.
	if !slices.Contains(hello.SupportedProtos, HistoryALPN) {
		c.OCSPStaple, _ = split(c.OCSPStaple)
	}
	return c
}

// Peer is what the other side of a connection has presented. None of it is verified.
type Peer struct {
	Chain  []*x509.Certificate // leaf first
	Staple []byte              // its endorsement and key history; see Staple
}

// ServerOf returns what a server has presented in a handshake; see Attach.
func ServerOf(cs tls.ConnectionState) Peer {
	return Peer{Chain: cs.PeerCertificates, Staple: cs.OCSPResponse}
}

// HistoryOf returns the key history that the peer has sent, if any.
func HistoryOf(p Peer) []byte {
	_, history := split(p.Staple)
	return history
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
		"same root", e.Want)
}

// parts returns the key with its flags, and the signature, of the peer's endorsement. Both are nil if it has none.
func parts(p Peer) (header, signature []byte) {
	e, _ := split(p.Staple)
	at := len(e) - SignatureSize
	if at < 1 || !IsKey(e[:at-1]) {
		return nil, nil
	}
	return e[:at], e[at:]
}

// signer returns the pin of the key that endorsed the peer, or "".
func signer(p Peer) string {
	header, signature := parts(p)
	if header == nil || len(p.Chain) == 0 {
		return ""
	}
	key := header[:len(header)-1]
	if !VerifyText(key, signedText(header, p.Chain[0]), signature) {
		return ""
	}
	return PinOf(key)
}

// Verify returns an *Error unless the key with this pin, or its successor in the peer's history, endorsed the peer's
// certificate. An empty pin accepts any peer. The caller also verifies the chain, which limits an endorsement to the
// certificate's lifetime.
func Verify(p Peer, pin string) error {
	if pin == "" {
		return nil
	}
	return Pinned(pin).Follow(HistoryOf(p)).Verify(p)
}

// Verify returns an *Error unless the key that t accepts now endorsed the peer's certificate.
func (t Trust) Verify(p Peer) error {
	if got := signer(p); got == "" || got != t.Pin {
		return &Error{Want: t.Pin, Got: got}
	}
	return nil
}

// SharedRoot reports whether the peer claims that other CAs may be under its root. It is only a reason for a warning.
func SharedRoot(p Peer) bool {
	header, _ := parts(p)
	return header != nil && header[len(header)-1]&sharedRoot != 0
}
