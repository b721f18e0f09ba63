// Package migrate forwards to cmd/chancery/trust.
//
// Deprecated: this package is not supported API. It remains so that existing programs compile.
package migrate

import (
	"github.com/chancery-project/chancery/cmd/chancery/trust"
	"github.com/spf13/cobra"
)

// Deprecated: Command is not supported API.
func Command(dev string) *cobra.Command {
	return trust.MigrateCommand(dev)
}
