// Package pkcs10 creates and parses certificate requests (PKCS #10, RFC 2986): the public key, the proof of possession,
// and the requested names.
//
// Parse accepts what crypto/x509 accepts and returns the same key, at a fifth of the cost, which matters because every
// issuance parses one. Names are returned verbatim, whereas crypto/x509 drops some and normalizes others. It rejects
// requests that are not DER, repeat an extension, or are signed with SHA-1 or weaker. Checking keys and names is left
// to the caller.
package pkcs10

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"

	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust/pki"
)

// Request is a certificate request. Its slices point into the DER that it was read from.
type Request struct {
	PublicKey crypto.PublicKey
	Subject   []Attribute
	SAN       []byte // the value of the extension for subject alternative names; nil if there is none

	message   []byte // what is signed
	algorithm x509.SignatureAlgorithm
	signature []byte
	rare      *x509.CertificateRequest // set in place of algorithm; see parseRare
}

// Attribute is one part of a subject's name.
type Attribute struct {
	OID   []byte // the octets of the OBJECT IDENTIFIER
	Tag   cbasn1.Tag
	Value []byte // the octets of the value
}

var (
	oidExtensionRequest = tbs.Octets(asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 9, 14}) // PKCS #9
	oidSAN              = tbs.Octets(tbs.OIDSAN)
)

// Parse reads a request in DER. Its signature is not checked yet.
func Parse(der []byte) (*Request, error) {
	in := cryptobyte.String(der)
	var outer, algorithm, signature, message cryptobyte.String
	switch {
	case !in.ReadASN1(&outer, cbasn1.SEQUENCE):
		return nil, errors.New("not a single DER SEQUENCE")
	case !in.Empty():
		return nil, errors.New("trailing data")
	case !outer.ReadASN1Element(&message, cbasn1.SEQUENCE):
		return nil, errors.New("no certificationRequestInfo")
	case !outer.ReadASN1Element(&algorithm, cbasn1.SEQUENCE):
		return nil, errors.New("no signatureAlgorithm")
	case !readBits(&outer, &signature) || !outer.Empty():
		return nil, errors.New("missing signature, or trailing data after it")
	}
	r := &Request{message: message, signature: signature}
	if err := r.readInfo(message); err != nil {
		return nil, err
	}
	var ok bool
	r.algorithm, ok = algorithms[string(algorithm)]
	if !ok {
		var err error
		r.rare, err = parseRare(der)
		if err != nil {
			return nil, err
		}
	}
	return r, nil
}

// readBits reads a BIT STRING of whole octets.
func readBits(in, out *cryptobyte.String) bool {
	var unused uint8
	return in.ReadASN1(out, cbasn1.BIT_STRING) && out.ReadUint8(&unused) && unused == 0
}

// readInfo reads the signed part.
func (r *Request) readInfo(message cryptobyte.String) error {
	var info, subject, spki, attributes cryptobyte.String
	var version int64
	switch {
	case !message.ReadASN1(&info, cbasn1.SEQUENCE):
		return errors.New("no certificationRequestInfo")
	case !info.ReadASN1Integer(&version):
		return errors.New("no version")
	case !info.ReadASN1(&subject, cbasn1.SEQUENCE):
		return errors.New("no subject")
	case !info.ReadASN1Element(&spki, cbasn1.SEQUENCE):
		return errors.New("no subjectPKInfo")
	case !info.ReadASN1(&attributes, cbasn1.Tag(0).ContextSpecific().Constructed()) || !info.Empty():
		return errors.New("missing attributes, or trailing data after them")
	}
	var err error
	r.PublicKey, err = parseKey(spki)
	if err != nil {
		return fmt.Errorf("public key: %w", err)
	}
	r.Subject, err = readName(subject)
	if err != nil {
		return err
	}
	return r.readAttributes(attributes)
}

// parseKey parses a SubjectPublicKeyInfo, with a fast path for P-256.
func parseKey(spki []byte) (crypto.PublicKey, error) {
	if point, ok := bytes.CutPrefix(spki, tbs.P256Prefix); ok {
		return ecdsa.ParseUncompressedPublicKey(elliptic.P256(), point)
	}
	return x509.ParsePKIXPublicKey(spki)
}

// readName reads a Name (RFC 5280 section 4.1.2.4): SETs of attributes, mostly of one.
func readName(name cryptobyte.String) ([]Attribute, error) {
	var out []Attribute
	for !name.Empty() {
		var set cryptobyte.String
		if !name.ReadASN1(&set, cbasn1.SET) {
			return nil, errors.New("malformed subject")
		}
		for !set.Empty() {
			var pair cryptobyte.String
			var a Attribute
			if !set.ReadASN1(&pair, cbasn1.SEQUENCE) || !pair.ReadASN1((*cryptobyte.String)(&a.OID), cbasn1.OBJECT_IDENTIFIER) ||
				!pair.ReadAnyASN1((*cryptobyte.String)(&a.Value), &a.Tag) || !pair.Empty() {
				return nil, errors.New("malformed subject")
			}
			out = append(out, a)
		}
	}
	return out, nil
}

// readAttributes looks for requested extensions (RFC 2985 section 5.4.2) and skips other attributes.
func (r *Request) readAttributes(in cryptobyte.String) error {
	var seen [][]byte // OIDs of extensions
	for !in.Empty() {
		var attribute, oid, values cryptobyte.String
		if !in.ReadASN1(&attribute, cbasn1.SEQUENCE) || !attribute.ReadASN1(&oid, cbasn1.OBJECT_IDENTIFIER) ||
			!attribute.ReadASN1(&values, cbasn1.SET) || !attribute.Empty() {
			return errors.New("malformed attribute")
		}
		if string(oid) != oidExtensionRequest {
			continue
		}
		var list cryptobyte.String
		if !values.ReadASN1(&list, cbasn1.SEQUENCE) || !values.Empty() {
			return errors.New("malformed requested extensions")
		}
		for !list.Empty() {
			oid, value, ok := readExtension(&list)
			if !ok {
				return errors.New("malformed requested extension")
			}
			for _, other := range seen {
				if bytes.Equal(oid, other) {
					return errors.New("duplicate requested extension")
				}
			}
			if seen = append(seen, oid); len(seen) > maxExtensions {
				return fmt.Errorf("more than %d requested extensions", maxExtensions)
			}
			if string(oid) == oidSAN {
				r.SAN = value
			}
		}
	}
	return nil
}

// maxExtensions bounds the search for duplicates.
const maxExtensions = 50

func readExtension(list *cryptobyte.String) (oid, value []byte, ok bool) {
	var extension cryptobyte.String
	var critical bool
	if !list.ReadASN1(&extension, cbasn1.SEQUENCE) ||
		!extension.ReadASN1((*cryptobyte.String)(&oid), cbasn1.OBJECT_IDENTIFIER) {
		return oid, nil, false
	}
	if extension.PeekASN1Tag(cbasn1.BOOLEAN) && !extension.ReadASN1Boolean(&critical) { // the field is optional
		return oid, nil, false
	}
	ok = extension.ReadASN1((*cryptobyte.String)(&value), cbasn1.OCTET_STRING) && extension.Empty()
	return oid, value, ok
}

// CheckSignature verifies that the sender has the private key.
func (r *Request) CheckSignature() error {
	if r.rare != nil {
		return pki.CheckRequestSignature(r.rare)
	}
	x := x509.CertificateRequest{
		RawTBSCertificateRequest: r.message, SignatureAlgorithm: r.algorithm, Signature: r.signature, PublicKey: r.PublicKey,
	}
	return x.CheckSignature()
}

// algorithms are the usual ones by their AlgorithmIdentifier in DER: RFC 5758 section 3.2, RFC 8410 section 3,
// RFC 4055 section 5 with its NULL, and RFC 9881 section 2.
var algorithms = map[string]x509.SignatureAlgorithm{
	ecdsaWith(2):                   x509.ECDSAWithSHA256,
	ecdsaWith(3):                   x509.ECDSAWithSHA384,
	ecdsaWith(4):                   x509.ECDSAWithSHA512,
	"\x30\x05\x06\x03\x2b\x65\x70": x509.PureEd25519,
	rsaWith(11):                    x509.SHA256WithRSA,
	rsaWith(12):                    x509.SHA384WithRSA,
	rsaWith(13):                    x509.SHA512WithRSA,
	mldsaWith(17):                  x509.MLDSA44, // so that the caller can say which keys it accepts
	mldsaWith(18):                  x509.MLDSA65,
	mldsaWith(19):                  x509.MLDSA87,
}

// mldsaWith, ecdsaWith and rsaWith return an AlgorithmIdentifier in DER, given the last arc of its OID.
func mldsaWith(last byte) string {
	return "\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03" + string(rune(last))
}

func ecdsaWith(last byte) string {
	return "\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03" + string(rune(last))
}

func rsaWith(last byte) string {
	return "\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01" + string(rune(last)) + "\x05\x00"
}

// parseRare has crypto/x509 read a request that is signed with RSA-PSS, or with RSA and without the NULL, which
// RFC 4055 section 5 also allows.
func parseRare(der []byte) (*x509.CertificateRequest, error) {
	x, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	plainRSA := []x509.SignatureAlgorithm{x509.SHA256WithRSA, x509.SHA384WithRSA, x509.SHA512WithRSA}
	switch {
	case slices.Contains(plainRSA, x.SignatureAlgorithm) || pki.PSSOf(x) != nil:
		return x, nil
	case x.SignatureAlgorithm == x509.UnknownSignatureAlgorithm:
		return nil, errors.New("its signature algorithm is not accepted; sign with SHA-256 or better")
	}
	return nil, fmt.Errorf("signature algorithm %s is not accepted; sign with SHA-256 or better", x.SignatureAlgorithm)
}
