package sds

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/trust"
)

// CertificateSecret encodes a chain (leaf first, without the root) and its key as an Envoy secret.
func CertificateSecret(chain []*x509.Certificate, key crypto.Signer) (*tlsv3.Secret, error) {
	keyPEM, err := trust.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	return CertificatePEMSecret(trust.EncodeCertificates(chain...), keyPEM), nil
}

// CertificatePEMSecret is like CertificateSecret for a PEM-encoded chain and key.
func CertificatePEMSecret(chain, key []byte) *tlsv3.Secret {
	return &tlsv3.Secret{Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
		CertificateChain: inline(chain),
		PrivateKey:       inline(key),
	}}}
}

// RootsSecret returns a validation context with roots, CRLs, and a URI SAN matcher for each of peers. Without roots it
// accepts no certificate.
//
// Envoy is told to check only leaves for revocation: to check issuers it would need a CRL from the root, whose key may
// be offline. Once it has any CRL, it rejects every leaf whose issuer has none, so crls must cover all issuers or be
// empty.
func RootsSecret(roots []*x509.Certificate, crls *trust.CRLs, peers []string) *tlsv3.Secret {
	c := &tlsv3.CertificateValidationContext{
		TrustedCa: inline(trust.EncodeCertificates(orNobody(roots)...)), MatchTypedSubjectAltNames: matchers(peers),
	}
	if crls := crls.PEM(); len(crls) > 0 {
		c.Crl = inline(crls)
		c.OnlyVerifyLeafCertCrl = true
	}
	return validation(c)
}

// matchers returns an exact URI SAN matcher for each identity.
func matchers(peers []string) (out []*tlsv3.SubjectAltNameMatcher) {
	for _, p := range peers {
		out = append(out, &tlsv3.SubjectAltNameMatcher{
			SanType: tlsv3.SubjectAltNameMatcher_URI,
			Matcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: p}},
		})
	}
	return out
}

// RootsPEMSecret returns a validation context with PEM-encoded roots. There must be at least one.
func RootsPEMSecret(roots []byte) *tlsv3.Secret {
	return validation(&tlsv3.CertificateValidationContext{TrustedCa: inline(roots)})
}

// RootsByDomainSecret returns Envoy's SPIFFE validator, with a URI SAN matcher for each of peers. It verifies a peer
// only against the roots of the peer's own trust domain; a flat pool of roots would let one domain sign the identities
// of another. It carries no CRLs, because that validator ignores them.
func RootsByDomainSecret(bundles []*trust.Bundle, peers []string) (*tlsv3.Secret, error) {
	cfg := new(tlsv3.SPIFFECertValidatorConfig)
	for _, b := range bundles {
		cfg.TrustDomains = append(cfg.TrustDomains, &tlsv3.SPIFFECertValidatorConfig_TrustDomain{
			Name:        b.Domain().String(),
			TrustBundle: inline(trust.EncodeCertificates(RootsOf(b)...)),
		})
	}
	typed, err := anypb.New(cfg)
	if err != nil {
		return nil, err
	}
	return validation(&tlsv3.CertificateValidationContext{
		MatchTypedSubjectAltNames: matchers(peers),
		CustomValidatorConfig: &corev3.TypedExtensionConfig{
			Name: "envoy.tls.cert_validator.spiffe", TypedConfig: typed,
		},
	}), nil
}

// NobodySecret returns a validation context that no certificate satisfies.
func NobodySecret() *tlsv3.Secret { return RootsPEMSecret(trust.EncodeCertificates(nobody())) }

// RootsOf returns the roots to send to a client. An empty bundle means that nothing in the domain is trusted (SPIFFE
// Trust Domain and Bundle, section 4). But Envoy skips verification if trusted_ca is empty, and go-spiffe drops the
// whole message, so an empty bundle yields a placeholder root that nothing verifies against.
func RootsOf(b *trust.Bundle) []*x509.Certificate { return orNobody(b.Roots()) }

func orNobody(roots []*x509.Certificate) []*x509.Certificate {
	if len(roots) == 0 {
		return []*x509.Certificate{nobody()}
	}
	return roots
}

// nobody returns a CA certificate whose key was discarded, so that nothing verifies against it. It represents "no
// roots" where the protocol cannot.
var nobody = sync.OnceValue(func() *x509.Certificate {
	cert, err := newNobody()
	if err != nil { // does not depend on input or the environment
		panic(fmt.Sprintf("creating the placeholder certificate for an empty bundle: %v", err))
	}
	return cert
})

func newNobody() (*x509.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "nobody is trusted"},
		NotBefore:             time.Unix(0, 0),
		NotAfter:              time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC), // RFC 5280 4.1.2.5: no expiry
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func validation(c *tlsv3.CertificateValidationContext) *tlsv3.Secret {
	return &tlsv3.Secret{Type: &tlsv3.Secret_ValidationContext{ValidationContext: c}}
}

func inline(b []byte) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: b}}
}
