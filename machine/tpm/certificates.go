package tpm

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"slices"

	"golang.org/x/crypto/cryptobyte"
	tag "golang.org/x/crypto/cryptobyte/asn1"

	"github.com/chancery-project/chancery/trust/pki"
)

// MaxChain is the most certificates that a server accepts in an enrollment.
const MaxChain = 10

var oidSubjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}

// ParseCertificate parses a certificate of a TPM or of its manufacturer. Unlike crypto/x509, it accepts a serial number
// with leading zeros, as some of Nuvoton and STMicroelectronics have, and a critical subjectAltName that has only a
// directory name with the TPM's model.
func ParseCertificate(der []byte) (*x509.Certificate, error) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		minimal, tbs := withMinimalSerial(der)
		if minimal == nil {
			return nil, err
		}
		if c, err = x509.ParseCertificate(minimal); err != nil {
			return nil, err
		}
		// the signature is verified over the bytes as they were issued
		c.Raw = der
		c.RawTBSCertificate = tbs
	}
	c.UnhandledCriticalExtensions = slices.DeleteFunc(c.UnhandledCriticalExtensions, oidSubjectAltName.Equal)
	return c, nil
}

// withMinimalSerial returns a copy of a certificate without the excess zeros of its serial number, and the original
// to-be-signed part. It returns nil if there are no such zeros.
func withMinimalSerial(der []byte) (minimal, tbs []byte) {
	var signed, element, fields, version, serial cryptobyte.String
	input := cryptobyte.String(der)
	if !input.ReadASN1(&signed, tag.SEQUENCE) || !input.Empty() || !signed.ReadASN1Element(&element, tag.SEQUENCE) {
		return nil, nil
	}
	tbs = element
	if !element.ReadASN1(&fields, tag.SEQUENCE) ||
		!fields.ReadASN1Element(&version, tag.Tag(0).Constructed().ContextSpecific()) ||
		!fields.ReadASN1(&serial, tag.INTEGER) {
		return nil, nil
	}
	paddedLen := len(serial)
	// DER allows a leading zero only before a byte whose top bit is set.
	for len(serial) > 1 && serial[0] == 0 && serial[1] < 0x80 {
		serial = serial[1:]
	}
	if len(serial) == paddedLen {
		return nil, nil
	}
	var b cryptobyte.Builder
	b.AddASN1(tag.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(tag.SEQUENCE, func(b *cryptobyte.Builder) {
			b.AddBytes(version)
			b.AddASN1(tag.INTEGER, func(b *cryptobyte.Builder) { b.AddBytes(serial) })
			b.AddBytes(fields)
		})
		b.AddBytes(signed)
	})
	minimal, _ = b.Bytes() // nil on an error
	return minimal, tbs
}

// ParseFile reads any number of certificates, in the encodings of pki.Decode.
func ParseFile(data []byte) ([]*x509.Certificate, error) {
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	return pki.ParseBlocks(blocks, ParseCertificate)
}

// CertificatesIn returns the certificates in the contents of NV indices, and skips everything else: manufacturers pad
// their indices, and some store other formats there.
func CertificatesIn(data []byte) (certs []*x509.Certificate) {
	for len(data) > 0 {
		var der cryptobyte.String
		if rest := cryptobyte.String(data); rest.ReadASN1Element(&der, tag.SEQUENCE) {
			if c, err := ParseCertificate(der); err == nil {
				certs = append(certs, c)
				data = rest
				continue
			}
		}
		data = data[1:]
	}
	return certs
}

// Chain returns a leaf and the candidates that its issuer names lead to, nearest first, and at most MaxChain in all. A
// TPM also stores the chains of its other keys. Chain verifies nothing.
func Chain(leaf *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	chain := []*x509.Certificate{leaf}
	for i := 0; i < len(chain); i++ {
		for _, c := range candidates {
			if len(chain) < MaxChain && bytes.Equal(c.RawSubject, chain[i].RawIssuer) &&
				!slices.ContainsFunc(chain, c.Equal) {
				chain = append(chain, c)
			}
		}
	}
	return chain
}

// CertifiedBy reports whether a certificate is for this key.
func (k *EndorsementKey) CertifiedBy(c *x509.Certificate) bool {
	certified, _ := x509.MarshalPKIXPublicKey(c.PublicKey)
	return !c.IsCA && bytes.Equal(certified, k.DER)
}
