// Package secret forwards to sds.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package secret

import (
	"crypto"
	"crypto/x509"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
)

// Deprecated: Resource is not supported API.
type Resource = sds.Secret

// Deprecated: Cache is not supported API.
type Cache = sds.SecretCache

// Deprecated: Version is not supported API.
func Version(what string, parts ...[]byte) string {
	return sds.SecretVersion(what, parts...)
}

// Deprecated: VersionOf is not supported API.
func VersionOf(rs []*Resource) string {
	return sds.SecretVersionOf(rs)
}

// Deprecated: Certificate is not supported API.
func Certificate(chain []*x509.Certificate, key crypto.Signer) (*tlsv3.Secret, error) {
	return sds.CertificateSecret(chain, key)
}

// Deprecated: CertificatePEM is not supported API.
func CertificatePEM(chain, key []byte) *tlsv3.Secret {
	return sds.CertificatePEMSecret(chain, key)
}

// Deprecated: Roots is not supported API.
func Roots(roots []*x509.Certificate, crls *trust.CRLs, peers []string) *tlsv3.Secret {
	return sds.RootsSecret(roots, crls, peers)
}

// Deprecated: RootsPEM is not supported API.
func RootsPEM(roots []byte) *tlsv3.Secret {
	return sds.RootsPEMSecret(roots)
}

// Deprecated: RootsByDomain is not supported API.
func RootsByDomain(bundles []*trust.Bundle, peers []string) (*tlsv3.Secret, error) {
	return sds.RootsByDomainSecret(bundles, peers)
}

// Deprecated: Nobody is not supported API.
func Nobody() *tlsv3.Secret {
	return sds.NobodySecret()
}

// Deprecated: RootsOf is not supported API.
func RootsOf(b *trust.Bundle) []*x509.Certificate {
	return sds.RootsOf(b)
}
