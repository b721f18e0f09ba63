// Package anchor forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package anchor

import (
	"crypto/x509"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Config is not supported API.
type Config = client.AnchorConfig

// Deprecated: Anchor is not supported API.
type Anchor = client.Anchor

// Deprecated: Open is not supported API.
func Open(c Config) (*Anchor, error) {
	return client.OpenAnchor(c)
}

// Deprecated: Parse is not supported API.
func Parse(domain trust.Domain, b *chanceryv1.Bundle) (*trust.Bundle, error) {
	return client.ParseBundle(domain, b)
}

// Deprecated: Certificates is not supported API.
func Certificates(ders [][]byte) ([]*x509.Certificate, error) {
	return client.ParseCertificates(ders)
}
