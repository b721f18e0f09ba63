// Package doctor implements `chancery doctor`. The checks are in diagnose/doctor.
package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	adminstatus "github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/status"
	"github.com/chancery-project/chancery/diagnose/doctor"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminflags"
)

// Command returns `chancery doctor`.
func Command(servers []server.Extension, agents []agent.Extension) *cobra.Command {
	var selected adminflags.Flags
	var format string
	var offline, verbose bool
	cmd := &cobra.Command{
		Use: "doctor -c FILE|--admin ADDRESS", Short: "Diagnose a server or an agent", Args: cli.NoArgs,
		Long: "Checks the server or agent of a config file: its own status if it is running, the chain, keys, logs, " +
			"file modes, disks\nand clock. Each finding has an explanation and a remedy. It changes nothing. Run it " +
			"on the same machine, as the same\nuser or root; anything that it lacks permission to check is also a " +
			"finding.\n\n" +
			"With --admin, each replica checks its own config and host. For a server, the\n" +
			"checks of `chancery status` are included.\n" +
			"\n" + status.ExitCodes,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var r *adminstatus.Report
			var err error
			switch {
			case selected.Socket == "":
				r, err = doctor.Examine(cmd.Context(), selected.Config, offline, servers, agents)
			case selected.Config != "":
				err = errors.New("doctor: -c and --admin are mutually exclusive: a server checks only its own config")
			case offline:
				err = errors.New("doctor: --offline reads the files of a stopped server; use -c FILE on its host")
			default:
				r, err = doctor.ExamineRemote(cmd.Context(), selected.Socket, cmd.ErrOrStderr())
			}
			if err != nil {
				return err
			}
			return show(cmd.OutOrStdout(), format, verbose, (*status.Report)(r))
		},
	}
	selected.AddSocket(cmd)
	cmd.Flags().StringVarP(&selected.Config, "config", "c", "", "config file of a server or an agent (YAML)")
	cli.AddFormat(cmd, &format)
	cmd.Flags().BoolVar(&offline, "offline", false, "the server or agent is meant to be down: check only files")
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "also print the state of the server, as status does")
	return cmd
}

// Inside is the server.Doctor: it runs the checks inside a running server.
var Inside server.Doctor = doctor.Inside

func show(out io.Writer, format string, verbose bool, r *status.Report) error {
	if format == "json" {
		return cmp.Or(process.WriteJSON(out, r), r.Err("doctor"))
	}
	if verbose {
		r.PrintSummary(out)
	} else {
		r.PrintProblems(out)
	}
	fmt.Fprintln(out)
	cli.Row(out, "checked: ", strings.Join(r.Checked, ", "))
	return r.Err("doctor")
}
