package machine

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/machine/tpm"
)

func ekHashCommand() *cobra.Command {
	var device, format string
	cmd := &cobra.Command{
		Use: "ek-hash", Short: "Print the hash of this machine's TPM endorsement key", Args: cli.NoArgs,
		Long: "Prints the SHA-256 of the TPM's RSA 2048 endorsement key, for the keysFile of a TPM method. Run it on " +
			"the machine;\nit needs no server. See docs/identities/attestation.md.",
		Example: "  chancery machine ek-hash",
		RunE: func(cmd *cobra.Command, _ []string) error {
			d, err := tpm.Open(device)
			if err != nil {
				return fmt.Errorf("machine ek-hash: %w", err)
			}
			defer d.Close()
			return cli.Printf(cmd.OutOrStdout(), format, map[string]any{"hash": d.Key.Hash()}, "%s\n", d.Key.Hash())
		},
	}
	cmd.Flags().StringVar(&device, "tpm-device", tpm.DefaultDevice, "the TPM's device, or an emulator's Unix socket")
	cli.AddFormat(cmd, &format)
	return cmd
}
