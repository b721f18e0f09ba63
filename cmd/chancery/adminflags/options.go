package adminflags

import (
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
)

// Options select the server and the output format.
type Options struct {
	Server Flags
	Format string
}

// AddTo adds the flags to a command without a PreRunE, and returns that command.
func (o *Options) AddTo(cmd *cobra.Command) *cobra.Command {
	o.Server.Add(cmd)
	cli.AddFormat(cmd, &o.Format)
	return cmd
}
