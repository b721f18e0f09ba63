package state

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

func resealCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "reseal -c FILE|--admin ADDRESS", Short: "Re-encrypt the state with a new sealing key", Args: cli.NoArgs,
		Long: "Makes the running server seal the state with the first key in the sealing key file. After it " +
			"succeeds, the other\nkeys can be removed from the file. docs/operate/recovery.md has the full procedure.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := cli.Call(cmd.Context(), o.Server.Path, time.Minute, chanceryv1.NewSealingClient,
				chanceryv1.SealingClient.ResealState, new(chanceryv1.ResealStateRequest))
			if err != nil {
				return fmt.Errorf("state reseal: %w", err)
			}
			return printResealed(cmd.OutOrStdout(), o.Format, resp.GetRemainingKeys())
		},
	})
}

// printResealed prints the result, and fails if the remaining keys still need an old sealing key.
func printResealed(out io.Writer, format string, remaining []string) error {
	if format == "json" {
		result := map[string]any{"complete": len(remaining) == 0, "remainingKeys": append([]string{}, remaining...)}
		if err := process.WriteJSON(out, result); err != nil {
			return err
		}
	} else if len(remaining) == 0 {
		fmt.Fprintln(out, "The state is sealed with the first key. "+
			"Create a new export: earlier exports need the old key.")
	}
	if len(remaining) > 0 {
		return fmt.Errorf("state reseal: the state is sealed with the first key, but keep the old sealing key: the "+
			"keys %q in Secrets still need it. Replace them with `chancery rotate start --root` or, under an external "+
			"root, with a new issuer. Replace a bundle key with `chancery bundle-key rotate`. Then reseal again", remaining)
	}
	return nil
}
