// Package revoked forwards to ca/document.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package revoked

import (
	"github.com/chancery-project/chancery/ca/document"
)

// Deprecated: Predicate is not supported API.
type Predicate = document.Predicate

// Deprecated: Revocation is not supported API.
type Revocation = document.Revocation

// Deprecated: CRL is not supported API.
type CRL = document.CRL

// Deprecated: Path is not supported API.
func Path(id string) string {
	return document.IdentityPath(id)
}
