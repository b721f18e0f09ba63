// Package turns forwards to csr/admission.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package turns

import (
	"github.com/chancery-project/chancery/csr/admission"
)

// Deprecated: Queue is not supported API.
type Queue[T any] = admission.Queue[T]

// Deprecated: Item is not supported API.
type Item[T any] = admission.Item[T]

// Deprecated: New is not supported API.
func New[T any]() *Queue[T] {
	return admission.NewQueue[T]()
}
