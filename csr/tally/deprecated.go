// Package tally forwards to csr.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package tally

import (
	"github.com/chancery-project/chancery/csr"
)

// Deprecated: Tally is not supported API.
type Tally = csr.Tally

// Deprecated: Count is not supported API.
type Count = csr.TallyCount

// Deprecated: New is not supported API.
func New() *Tally {
	return csr.NewTally()
}
