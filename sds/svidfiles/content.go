package svidfiles

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// The formats of a set, which is all the files that are written and replaced together.
const (
	FormatPEM       = "pem"
	FormatCombined  = "combined"
	FormatPKCS12    = "pkcs12"
	FormatBundleMap = "bundlemap"
)

const (
	chainFile      = "svid.pem"
	keyFile        = "svid_key.pem"
	rootsFile      = "bundle.pem"
	crlFile        = "crl.pem"
	combinedFile   = "svid_combined.pem"
	keyStoreFile   = "keystore.p12"
	trustStoreFile = "truststore.p12"
	bundleMapFile  = "bundle_map.json"
)

// fileNames lists every file that a set can have.
var fileNames = []string{
	chainFile, keyFile, rootsFile, crlFile, combinedFile, keyStoreFile, trustStoreFile, bundleMapFile,
	tokenFile, keySetFile,
}

// Content is what a set holds.
type Content struct {
	Chain []*x509.Certificate // the leaf first
	Key   crypto.Signer
	Roots []*x509.Certificate
	CRLs  []byte // PEM
	// NoCRLs leaves out crl.pem.
	NoCRLs bool
	// Domains has the roots of each trust domain, for FormatBundleMap.
	Domains []*x509bundle.Bundle
}

// files encodes the content. The roots are in every set, and crl.pem is empty if there are no CRLs.
func (c Content) files(formats []string, password string) ([]file, error) {
	key, err := trust.EncodeKey(c.Key)
	if err != nil {
		return nil, err
	}
	chain := trust.EncodeCertificates(c.Chain...)
	out := []file{{name: rootsFile, data: trust.EncodeCertificates(c.Roots...)}}
	if !c.NoCRLs {
		out = append(out, file{name: crlFile, data: c.CRLs})
	}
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
	if slices.Contains(formats, FormatBundleMap) {
		data, err := c.bundleMap()
		if err != nil {
			return nil, fmt.Errorf("encoding %s: %w", bundleMapFile, err)
		}
		out = append(out, file{name: bundleMapFile, data: data})
	}
	return out, nil
}

// bundleMap encodes a SPIFFE bundle map. It has no JWT keys, because grpc-java rejects a map with any.
func (c Content) bundleMap() ([]byte, error) {
	var bundles []*spiffebundle.Bundle
	for _, b := range c.Domains {
		domain, err := trust.ParseDomain(b.TrustDomain().Name())
		if err != nil {
			return nil, err
		}
		bundles = append(bundles, &spiffebundle.Bundle{Domain: domain, Roots: b.X509Authorities()})
	}
	return spiffebundle.MarshalMap(bundles...)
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
