package svidfiles

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/chancery-project/chancery/trust"
)

// The formats of a set.
const (
	FormatPEM      = "pem"
	FormatCombined = "combined"
	FormatPKCS12   = "pkcs12"
)

const (
	chainFile      = "svid.pem"
	keyFile        = "svid_key.pem"
	rootsFile      = "bundle.pem"
	crlFile        = "crl.pem"
	combinedFile   = "svid_combined.pem"
	keyStoreFile   = "keystore.p12"
	trustStoreFile = "truststore.p12"
)

var fileNames = []string{
	chainFile, keyFile, rootsFile, crlFile, combinedFile, keyStoreFile, trustStoreFile, tokenFile, keySetFile,
}

// Content is what a set holds.
type Content struct {
	Chain []*x509.Certificate // the leaf first
	Key   crypto.Signer
	Roots []*x509.Certificate
	CRLs  []byte // PEM
}

// files encodes the content. Roots and CRLs are in every set, and crl.pem is empty if there are no CRLs.
func (c Content) files(formats []string, password string) ([]file, error) {
	key, err := trust.EncodeKey(c.Key)
	if err != nil {
		return nil, err
	}
	chain := trust.EncodeCertificates(c.Chain...)
	out := []file{{name: rootsFile, data: trust.EncodeCertificates(c.Roots...)}, {name: crlFile, data: c.CRLs}}
	if slices.Contains(formats, FormatPEM) {
		out = append(out, file{name: chainFile, data: chain}, file{name: keyFile, data: key, secret: true})
	}
	if slices.Contains(formats, FormatCombined) {
		out = append(out, file{name: combinedFile, data: slices.Concat(key, chain), secret: true})
	}
	if slices.Contains(formats, FormatPKCS12) {
		stores, err := c.stores(password)
		if err != nil {
			return nil, fmt.Errorf("encoding PKCS#12: %w", err)
		}
		out = append(out, stores...)
	}
	return out, nil
}

// stores encodes the PKCS#12 files. They are salted, so stored ones are compared by decoding them. The encoder is
// named by its year because later ones need Java 26 or OpenSSL 3.4.
func (c Content) stores(password string) ([]file, error) {
	keyStore, err := pkcs12.Modern2023.Encode(c.Key, c.Chain[0], c.Chain[1:], password)
	if err != nil {
		return nil, err
	}
	var entries []pkcs12.TrustStoreEntry
	for _, root := range c.Roots {
		// Java keeps one entry per alias, and roots may share a subject.
		alias := fmt.Sprintf("root-%.8x", sha256.Sum256(root.Raw))
		entries = append(entries, pkcs12.TrustStoreEntry{Cert: root, FriendlyName: alias})
	}
	trustStore, err := pkcs12.Modern2023.EncodeTrustStoreEntries(entries, password)
	if err != nil {
		return nil, err
	}
	sameChain := func(stored []byte) bool { // the leaf determines the key
		_, leaf, issuers, err := pkcs12.DecodeChain(stored, password)
		return err == nil && leaf.Equal(c.Chain[0]) && slices.EqualFunc(issuers, c.Chain[1:], (*x509.Certificate).Equal)
	}
	sameRoots := func(stored []byte) bool {
		roots, err := pkcs12.DecodeTrustStore(stored, password)
		return err == nil && slices.EqualFunc(roots, c.Roots, (*x509.Certificate).Equal)
	}
	return []file{
		{name: keyStoreFile, data: keyStore, secret: true, equivalent: sameChain},
		{name: trustStoreFile, data: trustStore, equivalent: sameRoots},
	}, nil
}
