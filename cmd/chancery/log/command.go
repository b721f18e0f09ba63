package log

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

// Command returns `chancery log`.
func Command(extensions []server.Extension) *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "log", Short: "Verify and search issuance logs, and read the audit log",
		Long: "Reads issuance logs (the issuanceLog directory in a server's config), even while the server is " +
			"running.\nThe commands ask every replica, and name those that do not answer.\n" +
			"docs/operate/log.md describes the format.",
	}, verifyCommand(extensions), proveCommand(extensions), checkProofCommand(),
		searchCommand(extensions), auditCommand(extensions), eventsCommand(extensions))
}

// readKey reads a public key file. An empty path returns an empty key.
func readKey(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	return issuelog.ReadPublicKey(file)
}

func proveCommand(extensions []server.Extension) *cobra.Command {
	where := sources{extensions: extensions}
	var format string
	cmd := &cobra.Command{
		Use: "prove SERIAL", Short: "Prove that a certificate is in a log", Args: cli.OneArg,
		Long: "Creates an inclusion proof for the log entries of a serial (hex). `chancery log check-proof` verifies " +
			"the\noutput of -o json without the log.\n\n" +
			"Exit code 2: the serial was not found, and some logs could not be read.",
		RunE: func(cmd *cobra.Command, args []string) error {
			serial, err := client.CleanSerial(args[0])
			if err != nil {
				return err
			}
			if err := where.exclusive(); err != nil {
				return fmt.Errorf("log prove: %w", err)
			}
			defer where.close()
			p, r, err := where.prove(cmd.Context(), serial)
			if err != nil {
				return fmt.Errorf("log prove: %w", err)
			}
			if format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), p)
			}
			return printProof(cmd.OutOrStdout(), format, p, r.publicKey(), nil)
		},
	}
	where.add(cmd)
	cli.AddFormats(cmd, &format, "text, or json for a proof to save")
	return cmd
}

func checkProofCommand() *cobra.Command {
	var key, cert, format string
	cmd := &cobra.Command{
		Use: "check-proof FILE --key FILE", Short: "Verify a proof without the log", Args: cli.OneArg,
		Long: "Uses the log's public key to verify a proof from `chancery log prove -o json`: the log signed a tree " +
			"that contains\nthese entries. With --cert, it also checks that the entries describe that certificate.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if key == "" {
				return errors.New("log check-proof: --key is required: the file with the log's public key (log.pub)")
			}
			public, err := readKey(key)
			if err != nil {
				return err
			}
			data, err := readFile(args[0])
			if err != nil {
				return fmt.Errorf("log check-proof: %w", err)
			}
			if data, err = infile.UTF8(data); err != nil {
				return fmt.Errorf("log check-proof: %s: %w", args[0], err)
			}
			p, err := verify.DecodeProof(data)
			if err != nil {
				return fmt.Errorf("log check-proof: %s: %w", args[0], err)
			}
			der, err := readCertificate(cert)
			if err != nil {
				return err
			}
			if err := printProof(cmd.OutOrStdout(), format, p, public, der); err != nil {
				return fmt.Errorf("log check-proof: %s: %w", args[0], err)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&key, "key", "", "file with the log's public key")
	cmd.Flags().StringVar(&cert, "cert", "", "PEM certificate that the proof must describe")
	cli.AddFormat(cmd, &format)
	return cmd
}

func searchCommand(extensions []server.Extension) *cobra.Command {
	where := sources{extensions: extensions}
	var since, format string
	cmd := &cobra.Command{
		Use: "search [ID|SERIAL]", Short: "Search the logs by SPIFFE ID, serial or time", Args: cli.MaybeOneArg,
		Long: "Prints the entries for a SPIFFE ID, its path or a serial (hex), or those since a given time. The\n" +
			"entries are not verified; see `chancery log verify`.\n" +
			"\n" +
			"Exit code 2: some logs could not be read (each is listed).",
		RunE: func(cmd *cobra.Command, args []string) error {
			q, err := parseQuery(args, since, time.Now())
			if err = cmp.Or(err, where.exclusive()); err != nil {
				return fmt.Errorf("log search: %w", err)
			}
			defer where.close()
			found := false
			show := printer(cmd.OutOrStdout(), format)
			err = where.search(cmd.Context(), q, func(r reader, f verify.Found) error {
				found = true
				return show(r, f)
			})
			if err == nil && !found { // standard output has entries only
				fmt.Fprintln(cmd.ErrOrStderr(), "chancery: log search: nothing found")
			}
			return err
		},
	}
	where.add(cmd)
	cmd.Flags().StringVar(&since, "since", "",
		"only entries since this time: RFC 3339, a date, or a duration ago such as 2h or 7d")
	cli.AddFormats(cmd, &format, "text or json (one object per line)")
	return cmd
}

func readFile(path string) ([]byte, error) { return infile.Read(path, 2<<20) }
