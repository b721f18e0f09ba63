// Package status forwards to cmd/chancery/policy.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package status

import (
	"github.com/chancery-project/chancery/cmd/chancery/policy"
	"github.com/spf13/cobra"
)

// Deprecated: Command is not supported API.
func Command() *cobra.Command {
	return policy.StatusCommand()
}
