// Package shelf forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package shelf

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: File is not supported API.
type File = client.CacheFile
