package pki

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"
)

// MaxCRLFileSize bounds a file of other CAs' CRLs. It has room for 16 MiB of DER in PEM.
const MaxCRLFileSize = 24 << 20

// ParseAnyCRL is like x509.ParseRevocationList, but also reads version 1, which has no version field.
func ParseAnyCRL(der []byte) (*x509.RevocationList, error) {
	var outer, signed, fields cryptobyte.String
	// In version 2 the signed fields begin with an INTEGER, and in version 1 with the algorithm's SEQUENCE. A CRL of
	// version 1 is rebuilt with a version field, so that crypto/x509 parses it.
	input := cryptobyte.String(der)
	framed := input.ReadASN1(&outer, asn1.SEQUENCE) && outer.ReadASN1Element(&signed, asn1.SEQUENCE)
	if unread := signed; !framed || !unread.ReadASN1(&fields, asn1.SEQUENCE) || !fields.PeekASN1Tag(asn1.SEQUENCE) {
		return x509.ParseRevocationList(der)
	}
	var b cryptobyte.Builder
	b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
			b.AddASN1Int64(1) // version 2
			b.AddBytes(fields)
		})
		b.AddBytes(outer)
	})
	converted, err := b.Bytes()
	if err != nil {
		return nil, err
	}
	crl, err := x509.ParseRevocationList(converted)
	if err != nil {
		return nil, err
	}
	crl.Raw = der[:len(der)-len(input)]
	crl.RawTBSRevocationList = signed // what the signature covers
	return crl, nil
}

// ParseCRL parses a CRL, and returns an empty one in place of a malformed one.
func ParseCRL(der []byte) *x509.RevocationList {
	crl, err := x509.ParseRevocationList(der)
	if err != nil {
		return new(x509.RevocationList)
	}
	return crl
}

// CRLNumber returns the number of a CRL, or 0 if it has none that Chancery would sign. Chancery's numbers start at 1.
func CRLNumber(crl *x509.RevocationList) uint64 {
	if crl.Number == nil || !crl.Number.IsUint64() {
		return 0
	}
	return crl.Number.Uint64()
}

var errMalformedCRL = errors.New("malformed CRL")

// SplitCRL parses all of a CRL but its entries, which it returns encoded. Parsed, they take many times the memory.
func SplitCRL(der []byte) (*x509.RevocationList, cryptobyte.String, error) {
	var whole, signed, fields, entries cryptobyte.String
	input := cryptobyte.String(der)
	if !input.ReadASN1(&whole, asn1.SEQUENCE) || !input.Empty() || !whole.ReadASN1Element(&signed, asn1.SEQUENCE) {
		return nil, nil, errMalformedCRL
	}
	rest := signed
	ok := rest.ReadASN1(&fields, asn1.SEQUENCE)
	head := fields
	var last asn1.Tag
	for range 5 { // version, algorithm, issuer, thisUpdate and nextUpdate
		ok = ok && fields.ReadAnyASN1Element(new(cryptobyte.String), &last)
	}
	// nextUpdate is optional in X.509. Without it, what follows here would not be the entries.
	ok = ok && (last == asn1.UTCTime || last == asn1.GeneralizedTime)
	head = head[:len(head)-len(fields)]
	if !ok || !fields.ReadOptionalASN1(&entries, nil, asn1.SEQUENCE) {
		return nil, nil, errMalformedCRL
	}
	// Rebuild the CRL without its entries, and let crypto/x509 parse that.
	var empty cryptobyte.Builder
	empty.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(asn1.SEQUENCE, func(b *cryptobyte.Builder) { b.AddBytes(slices.Concat(head, fields)) })
		b.AddBytes(whole)
	})
	list, err := x509.ParseRevocationList(empty.BytesOrPanic())
	if err != nil {
		return nil, nil, err
	}
	list.Raw = der
	list.RawTBSRevocationList = signed
	return list, entries, nil
}

// EncodeCRLs returns CRLs as concatenated PEM blocks.
func EncodeCRLs(ders [][]byte) (out []byte) {
	for _, der := range ders {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})...)
	}
	return out
}
