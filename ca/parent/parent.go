// Package parent creates the CSR that an external parent CA signs for an issuer, and validates the chain that comes
// back.
//
// The chain is fully checked before use, because an issuer that verifiers reject breaks every workload at once.
package parent

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// What a request asks for, in DER.
var (
	usageSigning = []byte{0x03, 0x02, 0x01, 0x06}                         // keyCertSign, cRLSign
	caForLeaves  = []byte{0x30, 0x06, 0x01, 0x01, 0xff, 0x02, 0x01, 0x00} // cA, pathLen 0
	caForIssuers = []byte{0x30, 0x06, 0x01, 0x01, 0xff, 0x02, 0x01, 0x01} // cA, pathLen 1
)

// Request returns a certificate signing request in DER for an issuer of the domain. It asks for what Check wants to see:
// a CA that signs leaves only, with the domain's URI.
func Request(td trust.Domain, key crypto.Signer) ([]byte, error) {
	return request(td, key, caForLeaves)
}

// RequestIntermediate returns a request that asks for a path length of 1, for an issuer that also signs the issuers of
// downstream clusters.
func RequestIntermediate(td trust.Domain, key crypto.Signer) ([]byte, error) {
	return request(td, key, caForIssuers)
}

// PathLen returns the path length that a result of Request or RequestIntermediate asks for.
func PathLen(csr *x509.CertificateRequest) int {
	for _, e := range csr.Extensions {
		if e.Id.Equal(tbs.OIDBasic) && bytes.Equal(e.Value, caForIssuers) {
			return 1
		}
	}
	return 0
}

func request(td trust.Domain, key crypto.Signer, constraints []byte) ([]byte, error) {
	id, err := keys.IDOf(key.Public())
	if err != nil {
		return nil, err
	}
	uri, err := url.Parse(td.URI())
	if err != nil {
		return nil, fmt.Errorf("encoding request: %w", err)
	}
	// Unique per issuer, because path building tries every issuer of the same name.
	subject := pkix.Name{CommonName: "chancery issuer " + id[:12]}
	if len(td.String()) <= 64 { // RFC 5280 appendix A.1, ub-organization-name
		subject.Organization = []string{td.String()}
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject: subject, URIs: []*url.URL{uri},
		ExtraExtensions: []pkix.Extension{
			{Id: tbs.OIDKeyUsage, Critical: true, Value: usageSigning}, {Id: tbs.OIDBasic, Critical: true, Value: constraints},
		},
	}, key)
	if err != nil {
		return nil, fmt.Errorf("signing request: %w", err)
	}
	return csr, nil
}

// Check checks the chain that a parent returned for a key, with the issuing certificate first. It returns the
// certificates between that one and the root.
func Check(td trust.Domain, key crypto.PublicKey, chain []*x509.Certificate, b *trust.Bundle, now time.Time) ([]*x509.Certificate, error) {
	if len(chain) > 0 && !trust.SameKey(chain[0].PublicKey, key) {
		return nil, fmt.Errorf(
			"issuing certificate %q does not match the requested key; the first certificate must be the new "+
				"issuer's", chain[0].Subject)
	}
	path, err := pki.Verify(chain, b.All(), pki.Names{TrustDomain: td.String()}, now)
	if err != nil || len(path) == 1 {
		return nil, err
	}
	return path[1 : len(path)-1], nil
}

// CheckRoot returns an error if r cannot be the root of an external CA.
func CheckRoot(r *x509.Certificate, now time.Time) error {
	if err := pki.CheckCA(r, now); err != nil {
		return err
	}
	if !pki.SelfSigned(r) {
		return errors.New(
			"certificate is not self-signed; provide the root certificate, and add intermediates with `authority " +
				"import`")
	}
	return nil
}
