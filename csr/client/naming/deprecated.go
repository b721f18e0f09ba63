// Package naming forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package naming

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: Config is not supported API.
type Config = client.NamingConfig

// Deprecated: Table is not supported API.
type Table = client.NamingTable

// Deprecated: Open is not supported API.
func Open(c Config) *Table {
	return client.OpenNaming(c)
}

// Deprecated: Valid is not supported API.
func Valid(name string) bool {
	return client.ValidService(name)
}
