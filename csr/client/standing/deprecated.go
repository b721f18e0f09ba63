// Package standing forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package standing

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: Connection is not supported API.
type Connection = client.Connection

// Deprecated: Line is not supported API.
type Line = client.ActiveConnection
