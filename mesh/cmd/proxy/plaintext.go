package proxy

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/ads"
)

// exitPlaintext is the exit code if a client sends plaintext.
const exitPlaintext = 2

func plaintextCommand() *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use: "plaintext [FILE]...", Short: "Show the clients that STRICT would lock out", Args: cobra.ArbitraryArgs,
		Long: "Reads proxies' access logs from files or standard input, and lists the clients that reached them\n" +
			"without mesh mTLS, including those that STRICT already refuses.\n\n" +
			"Exit code 0: all logged traffic used mTLS. 2: some did not. 1: an error, such as logs without traffic.",
		Example: "  kubectl logs -n shop -l app=cart --all-containers --tail=-1 | chancery proxy plaintext",
		RunE: func(cmd *cobra.Command, files []string) error {
			return cli.Prefix("proxy plaintext", findPlaintext(cmd, files, format))
		},
	}
	cli.AddFormat(cmd, &format)
	return cmd
}

func findPlaintext(cmd *cobra.Command, files []string, format string) error {
	if len(files) == 0 {
		files = []string{"-"}
	}
	var logs ads.PlaintextScanner
	for _, name := range files {
		entries, err := readLog(&logs, name, cmd.InOrStdin())
		if err != nil {
			return err
		}
		if entries == 0 && len(files) > 1 {
			fmt.Fprintf(cmd.ErrOrStderr(), "note: %s has no inbound requests or connections\n", name)
		}
	}
	r, err := logs.Report()
	if err != nil {
		return err
	}
	if format == "json" {
		err = process.WriteJSON(cmd.OutOrStdout(), r)
	} else {
		err = printReport(cmd.OutOrStdout(), r)
	}
	if err == nil && len(r.Senders) > 0 {
		return cli.Exitf(exitPlaintext, "clients without mTLS: %d", len(r.Senders))
	}
	return err
}

func readLog(logs *ads.PlaintextScanner, name string, in io.Reader) (int, error) {
	if name == "-" {
		name = "standard input"
	} else {
		f, err := infile.Open(name)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		in = f
	}
	entries, err := logs.Read(in)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	return entries, nil
}

func printReport(out io.Writer, r *ads.PlaintextReport) error {
	if len(r.Senders) == 0 {
		_, err := fmt.Fprintf(out, "No plaintext in %s of %s.\n", text.Count(r.MTLS, "entry"),
			text.Shorten(strings.Join(r.Workloads, ", "), 1000))
		return err
	}
	table := cli.Table{{"WORKLOAD", "PORT", "CLIENT", "ENTRIES", "LAST", "REFUSED"}}
	for _, s := range r.Senders {
		table.Add(s.Workload, s.Port, s.Client, s.Entries, text.Time(s.Last), s.Refused)
	}
	err := table.Print(out)
	if r.Damaged > 0 {
		fmt.Fprintf(out, "Skipped %s.\n", text.Count(r.Damaged, "damaged line"))
	}
	return err
}
