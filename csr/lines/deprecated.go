// Package lines forwards to csr.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package lines

import (
	"github.com/chancery-project/chancery/csr"
)

// Deprecated: Cache is not supported API.
type Cache = csr.IssuerCache

// Deprecated: Call is not supported API.
type Call = csr.IssuerCall
