// Package status implements `chancery status`, and the report that it shares with `chancery doctor`.
//
// It uses only the servers' responses. The findings come from health and admin/status.
package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

// ExitCodes describes the exit codes in the help of status and doctor.
const ExitCodes = "Exit codes: 0 no findings, 2 warnings, 3 critical findings, 1 the command failed (for example,\n" +
	"an invalid flag or config). docs/reference/findings.md lists all findings."

// hostPort matches an address that lacks its scheme, such as ca.example.org:8444.
var hostPort = regexp.MustCompile(`^[^/]*:\d+$`)

// Command returns `chancery status`. checks are those that a scoped admin's pods get besides the CA's.
func Command(checks []why.Extension) *cobra.Command {
	var o adminflags.Options
	var verbose bool
	cmd := o.AddTo(&cobra.Command{
		Use: "status -c FILE|--admin ADDRESS", Short: "Show the health of the servers and their agents",
		Args: cli.NoArgs,
		Long: "Queries every replica, and prints the problems of servers, nodes and\n" +
			"agents, what is still unknown, and a summary of the expiries, the rotation and the agents.\n" +
			"--verbose adds all certificates, keys, replicas, clusters, logs and disks.\n" +
			"The viewer role is enough. A scoped admin gets the problems and probes of its own machines and pods.\n" +
			"`chancery doctor` also checks files and hosts.\n" +
			"\n" + ExitCodes,
		RunE: func(cmd *cobra.Command, _ []string) error {
			socket, err := o.Server.Path(cmd.Context())
			if err != nil {
				return err
			}
			return run(cmd.Context(), socket, o.Server.Again(), o.Format, verbose, cmd.OutOrStdout(), checks)
		},
	})
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "print the full state of the server")
	return cmd
}

// run prints the status of the server at socket. again has the flags that select that server.
func run(
	ctx context.Context, socket, again, format string, verbose bool, out io.Writer, checks []why.Extension,
) error {
	// Explain a missing scheme, unless a socket of that name exists. The exit code is that of the finding server.down,
	// which the JSON output still reports.
	if _, missing := os.Stat(socket); missing != nil && hostPort.MatchString(socket) && format != "json" {
		return cli.Exitf(3, "status: --admin %s has no scheme; "+
			"write --admin tls://%[1]s, with the port of adminListen, or the path of the admin socket", socket)
	}
	survey, err := status.Survey(ctx, socket, nil)
	if errors.Is(err, status.ErrScoped) {
		return runScoped(ctx, socket, format, out, checks)
	}
	r := (*Report)(survey)
	if f, ok := status.FindingOf(err, socket); ok {
		r = NewReport([]health.Finding{f})
	} else if err != nil {
		return fmt.Errorf("status: %w", err)
	}
	selectServer(r.Findings, again)
	switch {
	case format == "json":
		return cmp.Or(process.WriteJSON(out, r), r.Err("status"))
	case verbose:
		r.PrintSummary(out)
	default:
		r.printBrief(out)
	}
	return r.Err("status")
}

// ownCommand matches a sentence that is nothing but a command for the CA that was asked, such as "Run `chancery rotate
// resume`."
var ownCommand = regexp.MustCompile("Run `(chancery (?:rotate|downstream) [^`]+)`\\.")

// selectServer completes the commands in the remedies with the flags that select the server, so that they run as they
// are printed.
func selectServer(findings []health.Finding, flags string) {
	template := "Run `${1}" + strings.ReplaceAll(flags, "$", "$$") + "`."
	for i := range findings {
		findings[i].Remedy = ownCommand.ReplaceAllString(findings[i].Remedy, template)
	}
}
