// Package foreign forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package foreign

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: Config is not supported API.
type Config = client.FederationConfig

// Deprecated: Domains is not supported API.
type Domains = client.Federation

// Deprecated: Open is not supported API.
func Open(c Config) *Domains {
	return client.OpenFederation(c)
}
