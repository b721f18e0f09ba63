// Package inspect implements `chancery inspect`, which shows the contents of certificates, CSRs, CRLs, JWT-SVIDs and
// bundles, and any reason for a SPIFFE validator to reject them. It never prints private keys.
package inspect

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/trust/pki"
)

// Command returns `chancery inspect`.
func Command() *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use: "inspect FILE|-|HOST:PORT", Short: "Show a certificate, CSR, CRL, JWT-SVID, bundle or TLS endpoint",
		Args: cli.OneArg,
		Long: "Reads PEM, DER or base64 from a file or standard input and prints each certificate, CSR and CRL: " +
			"identity,\nvalidity, keys, usages, and any reason for a SPIFFE validator to reject it. If the input has " +
			"a root, the\nchain of each CA is checked too. Private keys in the input are listed but never " +
			"printed.\n\n" +
			"The input may also be a JWT-SVID or a SPIFFE bundle. For HOST:PORT, tls://HOST:PORT or an https URL,\n" +
			"it shows the certificates that the endpoint serves. It has no roots, so it verifies no SVID.\n\n" +
			"With -o cfssl, prints the JSON of `cfssl certinfo` for each certificate and CSR. That format has\n" +
			"no CRLs, no findings, and no SPIFFE IDs in its sans field.",
		RunE: func(cmd *cobra.Command, args []string) error {
			data, err := infile.ReadOrStdin(args[0], cmd.InOrStdin(), pki.MaxCRLFileSize)
			address := endpointOf(args[0])
			live := address != "" && errors.Is(err, fs.ErrNotExist)
			if live {
				data, err = fetchChain(cmd.Context(), address)
			}
			if err != nil {
				return fmt.Errorf("inspect: %w", err)
			}
			if format == "cfssl" {
				return cli.Prefix("inspect: "+args[0], writeCertinfo(cmd.OutOrStdout(), cmd.ErrOrStderr(), data))
			}
			blocks, err := decode(data)
			if err != nil {
				return fmt.Errorf("inspect: %s: %w", args[0], err)
			}
			if live {
				blocks[0].Warnings = append(blocks[0].Warnings, "the endpoint was not verified against any roots")
			}
			if format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), blocks)
			}
			var text bytes.Buffer // written at once, so that what cannot be written is an error
			for _, b := range blocks {
				b.print(&text)
			}
			_, err = cmd.OutOrStdout().Write(text.Bytes())
			return err
		},
	}
	cli.AddFormats(cmd, &format, "text, json or cfssl", "cfssl")
	return cmd
}
