package pki

import (
	"crypto/x509"

	"golang.org/x/crypto/cryptobyte"
	"golang.org/x/crypto/cryptobyte/asn1"
)

// MaxCRLFileSize bounds a file of other CAs' CRLs. It has room for 16 MiB of DER in PEM.
const MaxCRLFileSize = 24 << 20

// ParseAnyCRL is like x509.ParseRevocationList, but also reads version 1, which has no version field.
func ParseAnyCRL(der []byte) (*x509.RevocationList, error) {
	var outer, signed, fields cryptobyte.String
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

// ParseCRL returns an empty CRL in place of a malformed one.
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
