// Package match forwards to ca/revocation.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package match

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/trust"
)

// Deprecated: Predicates is not supported API.
type Predicates = revocation.Predicates

// Deprecated: Arrange is not supported API.
func Arrange(line []trust.Domain, all []document.Revocation) *Predicates {
	return revocation.NewPredicates(line, all)
}
