// Package log implements `chancery log`, which verifies and searches issuance logs and proves inclusion in them.
//
// It never writes to a log. If a log cannot be read, the result is reported as INCOMPLETE with exit code 2.
package log

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/process"
)

// Command returns `chancery log`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "log", Short: "Verify and search issuance logs, and prove inclusion", Args: cli.Group, RunE: cli.Help,
		Long: "Reads issuance logs (the issuanceLog directory in a server's config), even while the server is " +
			"running.\n" +
			"docs/log.md describes the format.",
	}
	cmd.AddCommand(verifyCommand(), proveCommand(), checkProofCommand(), searchCommand(), auditCommand())
	return cmd
}

func verifyCommand() *cobra.Command {
	var earlier, key, format string
	cmd := &cobra.Command{
		Use: "verify DIR", Short: "Verify the integrity of a log", Args: cli.OneArg,
		Long: "Reads the whole log and verifies the checkpoint signature, the root hash and every tile. It also " +
			"checks that each\n" +
			"serial is used once, and that each certificate follows its intent and has the hash that the intent " +
			"announced.\n" +
			"With --checkpoint, the log must be consistent with a checkpoint saved earlier; a rebuilt log is " +
			"reported as a\n" +
			"fork. Without --key, the public key in DIR is trusted, although anyone who can write the log could " +
			"replace it.\n" +
			"\n" +
			"Exit codes: 0 clean, 1 problems were found (each is listed).",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := process.CheckFormat(format, "text", "json"); err != nil {
				return err
			}
			c := verify.Config{Dir: args[0], EarlierName: earlier}
			var err error
			if c.PublicKey, err = readKey(key); err != nil {
				return err
			}
			if earlier != "" {
				if c.Earlier, err = issuelog.ReadSmall(earlier); err != nil {
					return fmt.Errorf("--checkpoint: %w", err)
				}
			}
			report, err := verify.Log(cmd.Context(), c)
			if err != nil {
				return fmt.Errorf("log verify: %w", err)
			}
			return printReport(cmd.OutOrStdout(), format, args[0], report)
		},
	}
	cmd.Flags().StringVar(&earlier, "checkpoint", "",
		"file with an earlier checkpoint that the log must be consistent with")
	cmd.Flags().StringVar(&key, "key", "", "file with the log's public key (default: log.pub in DIR)")
	cmd.Flags().StringVarP(&format, "output", "o", "text", "text or json")
	return cmd
}

// readKey reads a public key file. An empty path returns an empty key.
func readKey(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	return issuelog.ReadPublicKey(file)
}

func printReport(out io.Writer, format, dir string, r *verify.Report) error {
	if format == "json" {
		if err := process.WriteJSON(out, r); err != nil {
			return err
		}
	} else if len(r.Findings) == 0 {
		fmt.Fprintf(out, "%s: clean\n", r.Origin)
		fmt.Fprintf(out, "tree size %d, root %v\n", r.Size, r.Root)
		fmt.Fprintf(out, "%d intents, %d certificates, %d failed, %d intents without a result (count them as issued)\n",
			r.Intents, r.Certificates, r.Failed, r.Open)
		if r.Pruned > 0 {
			fmt.Fprintf(out, "%d expired entries were pruned; only their hashes were checked\n", r.Pruned)
		}
		if r.Pending > 0 {
			fmt.Fprintf(out,
				"%d entries are pending in the journal; they are added to the tree within a second, or when the "+
					"server starts\n", r.Pending)
		}
	} else {
		for _, f := range r.Findings {
			fmt.Fprintln(out, process.Printable(f.String()))
		}
	}
	if n := len(r.Findings) + r.More; n > 0 {
		return fmt.Errorf("log verify: %s: %d problems found (tree size %d)", dir, n, r.Size)
	}
	return nil
}

func proveCommand() *cobra.Command {
	var where sources
	var format string
	cmd := &cobra.Command{
		Use: "prove SERIAL", Short: "Prove that a certificate is in a log", Args: cli.OneArg,
		Long: "Creates an inclusion proof for the log entries of a serial (hex). `chancery log check-proof` " +
			"verifies the\n" +
			"output of -o json without the log.\n" +
			"\n" +
			"Exit code 2: the serial was not found, and some logs could not be read.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := process.CheckFormat(format, "text", "json"); err != nil {
				return err
			}
			serial, err := cli.CleanSerial(args[0])
			if err != nil {
				return err
			}
			p, r, err := where.prove(cmd.Context(), serial)
			if err != nil {
				return fmt.Errorf("log prove: %w", err)
			}
			if format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), p)
			}
			return printProof(cmd.OutOrStdout(), format, p, r.PublicKey, nil)
		},
	}
	where.add(cmd)
	cmd.Flags().StringVarP(&format, "output", "o", "text", "text, or json for a proof to save")
	return cmd
}

func checkProofCommand() *cobra.Command {
	var key, cert, format string
	cmd := &cobra.Command{
		Use: "check-proof FILE --key FILE", Short: "Verify a proof without the log", Args: cli.OneArg,
		Long: "Uses the log's public key to verify a proof from `chancery log prove -o json`: the log signed a tree " +
			"that contains\n" +
			"these entries. With --cert, it also checks that the entries describe that certificate.",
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

func searchCommand() *cobra.Command {
	var where sources
	var since, format string
	cmd := &cobra.Command{
		Use: "search [ID|SERIAL]", Short: "Search the logs by SPIFFE ID, serial or time", Args: cli.MaybeOneArg,
		Long: "Prints the entries for a SPIFFE ID or serial (hex), or those since a given time. The entries are not " +
			"verified; see\n" +
			"`chancery log verify`.\n" +
			"\n" +
			"Exit code 2: some logs could not be read (each is listed).",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := process.CheckFormat(format, "text", "json"); err != nil {
				return err
			}
			q, err := parseQuery(args, since, time.Now())
			if err != nil {
				return fmt.Errorf("log search: %w", err)
			}
			found, show := false, printer(cmd.OutOrStdout(), format)
			err = where.search(cmd.Context(), q, func(r *verify.Reader, f verify.Found) error {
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
	cmd.Flags().StringVarP(&format, "output", "o", "text", "text or json (one object per line)")
	return cmd
}

func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	const most = 2 << 20
	data, err := io.ReadAll(io.LimitReader(f, most+1))
	if err == nil && len(data) > most {
		err = fmt.Errorf("%s is larger than %d bytes", path, most)
	}
	return data, err
}
