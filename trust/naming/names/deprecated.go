// Package names forwards to trust/naming.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package names

import (
	"github.com/chancery-project/chancery/trust/naming"
)

// Deprecated: Check is not supported API.
func Check(s string) error {
	return naming.CheckName(s)
}
