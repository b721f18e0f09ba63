// Package source forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package source

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: TokenFile is not supported API.
func TokenFile(path string) func(context.Context) (string, error) {
	return client.TokenFile(path)
}

// Deprecated: RootsFile is not supported API.
func RootsFile(path string) func() ([]*x509.Certificate, error) {
	return client.RootsFile(path)
}

// Deprecated: Expiry is not supported API.
func Expiry(token string) (time.Time, bool) {
	return client.TokenExpiry(token)
}
