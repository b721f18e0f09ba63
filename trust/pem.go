package trust

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust/pki"
)

// Bounds of what is read from a PEM file or a message.
const (
	MaxPEMBytes     = 1 << 20 // of one file
	MaxCertificates = 100     // of one file, chain or bundle
)

// ParseCertificates reads one or more certificates from PEM, DER, or base64 of either. Text outside PEM blocks is
// ignored. A damaged block, or one of another type, is an error that names the block.
func ParseCertificates(data []byte) ([]*x509.Certificate, error) {
	if len(data) > MaxPEMBytes {
		return nil, fmt.Errorf("PEM is too large: %d bytes (limit %d)", len(data), MaxPEMBytes)
	}
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, err
	}
	if len(blocks) > MaxCertificates {
		return nil, fmt.Errorf("more than %d certificates", MaxCertificates)
	}
	return pki.ParseBlocks(blocks, x509.ParseCertificate)
}

// ParseKey reads the first private key in data: PKCS#8, SEC 1 or PKCS#1, in any encoding that ParseCertificates
// accepts. An ML-DSA key must have its seed. Errors never contain key bytes.
func ParseKey(data []byte) (crypto.Signer, error) {
	if len(data) > MaxPEMBytes {
		return nil, fmt.Errorf("PEM is too large: %d bytes (limit %d)", len(data), MaxPEMBytes)
	}
	blocks, err := pki.Decode(data)
	if err != nil {
		return nil, fmt.Errorf("%w; expected a private key", err)
	}
	block := blocks[max(0, slices.IndexFunc(blocks, func(b *pem.Block) bool { return strings.HasSuffix(b.Type, "PRIVATE KEY") }))]
	var key any
	switch block.Type {
	case "PRIVATE KEY":
		if key, err = pki.ParsePKCS8(block.Bytes); err != nil {
			return nil, fmt.Errorf("PEM block %q %w", block.Type, err)
		}
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	case "ENCRYPTED PRIVATE KEY":
		return nil, errors.New("the key is encrypted; decrypt it with `(umask 077; openssl pkey -in FILE -out NEW)`")
	default:
		return nil, fmt.Errorf("PEM block is a %q; expected PRIVATE KEY, EC PRIVATE KEY or RSA PRIVATE KEY%s", block.Type, pki.ConversionHint(block.Type))
	}
	if err != nil {
		return nil, fmt.Errorf("PEM block %q %w", block.Type, pki.ErrMalformedKey)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a key of type %T cannot sign", key)
	}
	return signer, nil
}

// EncodeCertificates returns the certificates as concatenated PEM blocks.
func EncodeCertificates(certs ...*x509.Certificate) []byte {
	var out []byte
	for _, c := range certs {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return out
}

// EncodeKey returns the key as a PKCS#8 PEM block.
func EncodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encoding private key of type %T: %w", key, err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// SameKey reports whether two public keys are equal.
func SameKey(a, b crypto.PublicKey) bool {
	k, ok := a.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.Equal(b)
}
