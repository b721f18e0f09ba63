// Package tbs encodes the to-be-signed bytes of certificates (RFC 5280 section 4.1) and CRLs (section 5.1), and
// assembles them with a signature. It does not validate them; see package lint.
//
// x509.CreateCertificate encodes and signs in one step. Encoding separately lets the bytes be linted and logged before
// the key is used, so what is signed is exactly what was linted.
package tbs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/mldsa"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"time"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

// Object identifiers of the extensions.
var (
	OIDSKI         = asn1.ObjectIdentifier{2, 5, 29, 14}
	OIDKeyUsage    = asn1.ObjectIdentifier{2, 5, 29, 15}
	OIDSAN         = asn1.ObjectIdentifier{2, 5, 29, 17}
	OIDBasic       = asn1.ObjectIdentifier{2, 5, 29, 19}
	OIDAKI         = asn1.ObjectIdentifier{2, 5, 29, 35}
	OIDExtKeyUsage = asn1.ObjectIdentifier{2, 5, 29, 37}
	OIDCRLNumber   = asn1.ObjectIdentifier{2, 5, 29, 20}

	// OIDDirectoryAttributes is subjectDirectoryAttributes (RFC 5280 section 4.2.1.8).
	OIDDirectoryAttributes = asn1.ObjectIdentifier{2, 5, 29, 9}
	// OIDDescription is the description attribute of X.520.
	OIDDescription = asn1.ObjectIdentifier{2, 5, 4, 13}

	// OIDAttestation marks an extension with a ca.Attestation, which logged certificates may have. It is only read,
	// because Rust's x509-cert 0.2 cannot parse its third arc.
	OIDAttestation = asn1.ObjectIdentifier{2, 25, 0x43484E43, 1}

	// Of extended key usages.
	OIDServerAuth = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 1}
	OIDClientAuth = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 2}
)

// Octets returns an OID in DER without its tag and length, for comparison with the contents of a parsed element.
func Octets(oid asn1.ObjectIdentifier) string {
	b := cryptobyte.NewBuilder(nil)
	b.AddASN1ObjectIdentifier(oid)
	return string(b.BytesOrPanic()[2:])
}

// Algorithm is how one kind of key signs.
type Algorithm struct {
	ID   []byte      // the AlgorithmIdentifier in DER
	Hash crypto.Hash // 0 for keys that take the whole message
}

// AlgorithmOf returns a key's signature algorithm, or an error for an unsupported key type.
func AlgorithmOf(pub crypto.PublicKey) (Algorithm, error) {
	var id pkix.AlgorithmIdentifier
	var hash crypto.Hash
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		switch k.Curve {
		case elliptic.P256():
			id.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}
			hash = crypto.SHA256
		case elliptic.P384():
			id.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 3}
			hash = crypto.SHA384
		case elliptic.P521():
			id.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 4}
			hash = crypto.SHA512
		}
	case ed25519.PublicKey:
		id.Algorithm = asn1.ObjectIdentifier{1, 3, 101, 112}
	case *rsa.PublicKey:
		id.Algorithm = asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, 11}
		hash = crypto.SHA256
		id.Parameters = asn1.NullRawValue
	case *mldsa.PublicKey: // RFC 9881: no parameters, and the message itself is signed, not a hash of it
		switch k.Parameters() {
		case mldsa.MLDSA65():
			id.Algorithm = asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 3, 18}
		case mldsa.MLDSA87():
			id.Algorithm = asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 3, 19}
		}
	}
	if id.Algorithm == nil {
		return Algorithm{}, fmt.Errorf("keys of type %T are not supported for signing", pub)
	}
	der, err := asn1.Marshal(id)
	return Algorithm{der, hash}, err
}

// Check verifies a signature before it is released, because a hardware key may be faulty.
func (a Algorithm) Check(pub crypto.PublicKey, message, sig []byte) error {
	digest := message
	if a.Hash != 0 {
		h := a.Hash.New()
		h.Write(message)
		digest = h.Sum(nil)
	}
	ok := false
	switch k := pub.(type) {
	case *ecdsa.PublicKey:
		ok = ecdsa.VerifyASN1(k, digest, sig)
	case ed25519.PublicKey:
		ok = ed25519.Verify(k, message, sig)
	case *rsa.PublicKey:
		ok = rsa.VerifyPKCS1v15(k, a.Hash, digest, sig) == nil
	case *mldsa.PublicKey:
		ok = mldsa.Verify(k, message, sig, nil) == nil
	}
	if !ok {
		return errors.New("the issuing key returned a signature that does not verify")
	}
	return nil
}

// Template is everything that goes into the to-be-signed bytes of a certificate.
type Template struct {
	Serial              []byte // big-endian, positive
	Algorithm           []byte // DER
	Issuer, Subject     []byte // DER names
	NotBefore, NotAfter time.Time
	SPKI                []byte // DER
	SKI, AKI            []byte
	KeyUsage            x509.KeyUsage
	OnlyUsage           x509.ExtKeyUsage // serverAuth or clientAuth; by default, a leaf has both
	CA                  bool
	PathLen             int    // below 0: no bound
	FirstDNS            string // a DNS name that precedes the URI; empty for none
	URI                 string
	DNS                 []string
	IPs                 []netip.Addr
	Attestation         []byte // DER for the extension OIDAttestation; nil for none
	Description         string // for subjectDirectoryAttributes; empty for none
}

// Marshal writes the to-be-signed bytes.
func (t *Template) Marshal() ([]byte, error) {
	const rest = 300 // is enough for the other parts of an SVID
	e := &encoder{out: make([]byte, 0, rest+len(t.Issuer)+len(t.SPKI)+len(t.URI)+len(t.Description))}
	e.sequence(func() {
		e.element(cbasn1.Tag(0).ContextSpecific().Constructed(), func() { e.text(cbasn1.INTEGER, "\x02") }) // version 3
		e.bytes(cbasn1.INTEGER, t.Serial)
		e.raw(t.Algorithm...)
		e.raw(t.Issuer...)
		e.sequence(func() {
			e.time(t.NotBefore)
			e.time(t.NotAfter)
		})
		e.raw(t.Subject...)
		e.raw(t.SPKI...)
		e.element(cbasn1.Tag(3).ContextSpecific().Constructed(), func() {
			e.sequence(func() { t.addExtensions(e) })
		})
	})
	return e.result()
}

func (t *Template) addExtensions(e *encoder) {
	e.extension(OIDKeyUsage, true, func() { e.keyUsage(t.KeyUsage) })
	if !t.CA {
		e.extension(OIDExtKeyUsage, false, func() {
			e.sequence(func() {
				if t.OnlyUsage != x509.ExtKeyUsageClientAuth {
					e.oid(OIDServerAuth)
				}
				if t.OnlyUsage != x509.ExtKeyUsageServerAuth {
					e.oid(OIDClientAuth)
				}
			})
		})
	}
	e.extension(OIDBasic, true, func() { t.addBasic(e) })
	e.extension(OIDSKI, false, func() { e.bytes(cbasn1.OCTET_STRING, t.SKI) })
	e.authorityKeyID(t.AKI)
	// RFC 5280 section 4.1.2.6: critical when the subject is empty, which takes two bytes.
	e.extension(OIDSAN, len(t.Subject) == 2, func() { t.addSAN(e) })
	if t.Attestation != nil {
		e.extension(OIDAttestation, false, func() { e.raw(t.Attestation...) })
	}
	if t.Description != "" {
		e.extension(OIDDirectoryAttributes, false, func() { t.addDescription(e) })
	}
}

// addDescription writes a sequence of one attribute with one value.
func (t *Template) addDescription(e *encoder) {
	e.sequence(func() {
		e.sequence(func() {
			e.oid(OIDDescription)
			e.element(cbasn1.SET, func() { e.text(cbasn1.UTF8String, t.Description) })
		})
	})
}

func (t *Template) addBasic(e *encoder) {
	e.sequence(func() {
		if !t.CA {
			return // FALSE is the default, which DER leaves out
		}
		e.booleanTrue()
		if t.PathLen >= 0 {
			e.integer(cbasn1.INTEGER, big.NewInt(int64(t.PathLen)))
		}
	})
}

// addSAN writes the subject alternative names. The tags are 2 for a DNS name, 6 for a URI and 7 for an IP address.
func (t *Template) addSAN(e *encoder) {
	e.sequence(func() {
		if t.FirstDNS != "" {
			e.text(cbasn1.Tag(2).ContextSpecific(), t.FirstDNS)
		}
		e.text(cbasn1.Tag(6).ContextSpecific(), t.URI)
		for _, d := range t.DNS {
			e.text(cbasn1.Tag(2).ContextSpecific(), d)
		}
		for _, ip := range t.IPs {
			e.bytes(cbasn1.Tag(7).ContextSpecific(), ip.AsSlice())
		}
	})
}

// keyUsage writes the usages as a BIT STRING. DER numbers its bits from the top of the first byte, drops trailing zero
// bits, and begins with the number of unused bits in the last byte.
func (e *encoder) keyUsage(usage x509.KeyUsage) {
	var bits [2]byte
	last := 0
	for i := range 9 {
		if usage&(1<<i) != 0 {
			bits[i/8] |= 0x80 >> (i % 8)
			last = i
		}
	}
	e.element(cbasn1.BIT_STRING, func() {
		e.raw(uint8(7 - last%8))
		e.raw(bits[:last/8+1]...)
	})
}

// Assemble puts a certificate or CRL together from its signed bytes.
func Assemble(tbs, algorithm, signature []byte) ([]byte, error) {
	e := &encoder{out: make([]byte, 0, len(tbs)+len(signature)+32)}
	e.sequence(func() {
		e.raw(tbs...)
		e.raw(algorithm...)
		e.element(cbasn1.BIT_STRING, func() {
			e.raw(0) // unused bits
			e.raw(signature...)
		})
	})
	return e.result()
}

// EmptyName is a name without any part, in DER.
var EmptyName = []byte{0x30, 0x00}

// Name returns, in DER, the name whose only part is a common name, or EmptyName if that is empty.
func Name(commonName string) []byte {
	if commonName == "" {
		return EmptyName
	}
	var e encoder
	e.sequence(func() {
		e.element(cbasn1.SET, func() {
			e.sequence(func() {
				e.oid(asn1.ObjectIdentifier{2, 5, 4, 3})
				e.text(cbasn1.UTF8String, commonName)
			})
		})
	})
	return e.out
}

// Key returns a public key's SubjectPublicKeyInfo in DER. P-256, the usual case, has a path that is ten times faster.
func Key(pub crypto.PublicKey) ([]byte, error) {
	k, ok := pub.(*ecdsa.PublicKey)
	if !ok || k.Curve != elliptic.P256() {
		return x509.MarshalPKIXPublicKey(pub)
	}
	point, err := k.Bytes() // checks that it is a point of the curve
	if err != nil {
		return nil, err
	}
	return append(P256Prefix[:len(P256Prefix):len(P256Prefix)], point...), nil
}

// P256Prefix is what the SubjectPublicKeyInfo of every P-256 key begins with (RFC 5480 section 2); the uncompressed
// point, of 65 octets, follows.
var P256Prefix = []byte{
	0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01,
	0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
}

// KeyID returns the subject key identifier: the leftmost 160 bits of the SHA-256 of the key's bits (RFC 7093
// section 2, method 1).
func KeyID(spki []byte) ([]byte, error) {
	in := cryptobyte.String(spki)
	var info, algorithm, key cryptobyte.String
	var unused uint8
	if !in.ReadASN1(&info, cbasn1.SEQUENCE) || !info.ReadASN1(&algorithm, cbasn1.SEQUENCE) ||
		!info.ReadASN1(&key, cbasn1.BIT_STRING) || !key.ReadUint8(&unused) || unused != 0 {
		return nil, errors.New("public key does not parse")
	}
	sum := sha256.Sum256(key)
	return sum[:20], nil
}
