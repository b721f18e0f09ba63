// Package servers forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package servers

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Address is not supported API.
type Address = client.Address

// Deprecated: ViaProxy is not supported API.
func ViaProxy(name string) bool {
	return client.ViaProxy(name)
}

// Deprecated: Servers is not supported API.
type Servers = client.Servers

// Deprecated: Failure is not supported API.
type Failure = client.Failure

// Deprecated: Failures is not supported API.
type Failures = client.Failures

// Deprecated: Untrusted is not supported API.
type Untrusted = client.Untrusted

// Deprecated: Verify is not supported API.
func Verify(chain []*x509.Certificate, b *trust.Bundle) error {
	return client.VerifyServer(chain, b)
}

// Deprecated: VerifyAny is not supported API.
func VerifyAny(chain []*x509.Certificate, roots []*x509.Certificate) error {
	return client.VerifyAnyServer(chain, roots)
}

// Deprecated: MayBeTrusted is not supported API.
func MayBeTrusted(err error, chain []*x509.Certificate, b *trust.Bundle) bool {
	return client.MayBeTrusted(err, chain, b)
}

// Deprecated: Join is not supported API.
func Join(configured trust.Domain, newest *trust.Bundle, file []*x509.Certificate) (*trust.Bundle, error) {
	return client.JoinRoots(configured, newest, file)
}
