// Package say forwards to cmd/chancery/policy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package say

import (
	chancerypolicy "github.com/chancery-project/chancery/cmd/chancery/policy"
	"github.com/chancery-project/chancery/policy"
	"github.com/spf13/cobra"
)

// Deprecated: Printer is not supported API.
type Printer = chancerypolicy.Printer

// Deprecated: Shown is not supported API.
const Shown = chancerypolicy.Shown

// Deprecated: By is not supported API.
func By(d policy.Decision) string {
	return chancerypolicy.By(d)
}

// Deprecated: AddFormat is not supported API.
func AddFormat(cmd *cobra.Command, format *string) {
	chancerypolicy.AddFormat(cmd, format)
}
