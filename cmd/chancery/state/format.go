package state

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/cmd/chancery/internal/online"
	"github.com/chancery-project/chancery/internal/api/operatorv1"
	"github.com/chancery-project/chancery/internal/process"
)

func upgradeCommand() *cobra.Command {
	return formatCommand(&cobra.Command{
		Use: "upgrade -c FILE|--admin ADDRESS", Short: "Finish an upgrade by raising the state's format",
		Long: "After an upgrade, the servers keep the state in its old format, so that the previous release can " +
			"still start.\nThis command raises the format, which makes all features available. Run it once every " +
			"server is upgraded\nand you no longer need to roll back. See docs/reference/upgrades.md#upgrade.",
	}, new(operatorv1.ChangeFormatRequest), "format to raise the state to (default: the newest that the server reads)")
}

func downgradeCommand() *cobra.Command {
	return formatCommand(&cobra.Command{
		Use: "downgrade --to FORMAT -c FILE|--admin ADDRESS", Short: "Lower the state's format before a rollback",
		Long: "Makes the running servers store the state in an older format, so that an earlier release can start " +
			"on it.\nIt drops optional data that the format lacks, such as last-seen times below format 8. It " +
			"fails, and\nchanges nothing, if the state holds other such data. See " +
			"docs/reference/upgrades.md#roll-back.",
	}, &operatorv1.ChangeFormatRequest{Downgrade: true}, "format that the earlier release reads (required)")
}

// formatCommand completes a command that sends q.
func formatCommand(cmd *cobra.Command, q *operatorv1.ChangeFormatRequest, toHelp string) *cobra.Command {
	var o online.Options
	cmd.Args = cli.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if q.GetDowngrade() && q.GetFormat() == 0 {
			return errors.New("state downgrade: no format specified; use --to FORMAT, such as --to 8 for release 0.3.0")
		}
		change, err := cli.Call(cmd.Context(), o.Server.Path, time.Minute, operatorv1.NewOperatorClient,
			operatorv1.OperatorClient.ChangeFormat, q)
		if err != nil {
			return fmt.Errorf("state %s: %w", cmd.Name(), err)
		}
		result := map[string]any{
			"from": change.GetFrom(), "to": change.GetTo(), "newest": change.GetNewest(), "dryRun": q.GetDryRun(),
		}
		return cli.Print(cmd.OutOrStdout(), o.Format, result,
			func(out io.Writer) { printFormatChange(out, change, q.GetDryRun()) })
	}
	cmd.Flags().Uint32Var(&q.Format, "to", 0, toHelp)
	cmd.Flags().BoolVar(&q.DryRun, "dry-run", false, "show the stored format and check the change, without making it")
	return o.AddTo(cmd)
}

func printFormatChange(out io.Writer, c *operatorv1.FormatChange, dryRun bool) {
	from := c.GetFrom()
	to := c.GetTo()
	switch {
	case from == to:
		fmt.Fprintf(out, "The state has format %d, and was not changed. The server reads formats up to %d.\n",
			from, c.GetNewest())
	case dryRun:
		fmt.Fprintf(out, "The state has format %d, and would get format %d.\n", from, to)
	case to > from:
		fmt.Fprintf(out, "Raised the state's format from %d to %d.\n", from, to)
	default:
		fmt.Fprintf(out, "Lowered the state's format from %d to %d. A release that reads format %[2]d can start now.\n",
			from, to)
	}
	if from >= document.EndorsedFormat && to < document.EndorsedFormat {
		fmt.Fprintln(out, "Before the rollback, delete your copies of roots.pem.pin and bundle.pem.pin; clients that have "+
			"one refuse earlier releases.")
	}
	if effect := c.GetEffect(); effect != "" {
		fmt.Fprintln(out, process.Printable(effect))
	}
}
