package state

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

func upgradeCommand() *cobra.Command {
	var o adminflags.Options
	q := new(adminv1.ChangeFormatRequest)
	cmd := &cobra.Command{
		Use: "upgrade -c FILE|--admin ADDRESS", Short: "Finish an upgrade by raising the state's format",
		Long: "Raises the state to a format that the previous release cannot read. Run it once every server is " +
			"upgraded\nand you no longer need to roll back: afterwards, only a backup leads back. --dry-run shows " +
			"the change.\nSee docs/install/upgrades.md#the-states-format.",
		Args: cli.NoArgs,
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		change, err := cli.Call(cmd.Context(), o.Server.Path, time.Minute, adminv1.NewOperatorClient,
			adminv1.OperatorClient.ChangeFormat, q)
		if err != nil {
			return fmt.Errorf("state upgrade: %w", err)
		}
		result := map[string]any{
			"from": change.GetFrom(), "to": change.GetTo(), "newest": change.GetNewest(), "dryRun": q.GetDryRun(),
		}
		return cli.Print(cmd.OutOrStdout(), o.Format, result,
			func(out io.Writer) { printFormatChange(out, change, q.GetDryRun()) })
	}
	cmd.Flags().Uint32Var(&q.Format, "to", 0,
		"format to raise the state to (default: the newest that the server reads)")
	cmd.Flags().BoolVar(&q.DryRun, "dry-run", false, "show the stored format and check the change, without making it")
	return o.AddTo(cmd)
}

func printFormatChange(out io.Writer, c *adminv1.FormatChange, dryRun bool) {
	from := c.GetFrom()
	to := c.GetTo()
	switch {
	case from == to:
		fmt.Fprintf(out, "The state has format %d, and was not changed. The server reads formats up to %d.\n",
			from, c.GetNewest())
	case dryRun:
		fmt.Fprintf(out, "The state has format %d, and would get format %d.\n", from, to)
	default:
		fmt.Fprintf(out, "Raised the state's format from %d to %d.\n", from, to)
	}
	if effect := c.GetEffect(); effect != "" {
		fmt.Fprintln(out, process.Printable(effect))
	}
}
