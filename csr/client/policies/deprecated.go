// Package policies forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package policies

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: State is not supported API.
type State = client.PolicyState

// Deprecated: Config is not supported API.
type Config = client.PolicyConfig

// Deprecated: Table is not supported API.
type Table = client.PolicyTable

// Deprecated: Refused is not supported API.
type Refused = client.PolicyRefused

// Deprecated: Open is not supported API.
func Open(c Config) *Table {
	return client.OpenPolicies(c)
}

// Deprecated: Status is not supported API.
type Status = client.PolicyStatus
