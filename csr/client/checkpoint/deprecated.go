// Package checkpoint forwards to csr/client.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package checkpoint

import (
	"github.com/chancery-project/chancery/csr/client"
)

// Deprecated: Checkpoint is not supported API.
type Checkpoint = client.Checkpoint

// Deprecated: Parse is not supported API.
func Parse(text string) (*Checkpoint, error) {
	return client.ParseCheckpoint(text)
}
