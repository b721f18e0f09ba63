// Package doctor implements `chancery doctor`, which diagnoses a server or an agent on its own machine.
//
// It queries a running server, and reads the files of a stopped one. It writes no file, takes no lock and tries no PIN.
// Anything that it cannot check is reported as a finding.
package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/admin"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/cmd/chancery/status"
	adminstatus "github.com/chancery-project/chancery/internal/admin/status"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/server"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Command returns `chancery doctor`.
func Command() *cobra.Command {
	var selected admin.Flags
	var format string
	var offline bool
	cmd := &cobra.Command{
		Use: "doctor -c FILE|--admin ADDRESS", Short: "Diagnose a server or an agent", Args: cli.NoArgs,
		Long: "Checks the server or agent of a config file: its own status if it is running, the chain, keys, logs, " +
			"file modes, disks\n" +
			"and clock. Each finding has an explanation and a remedy. It changes nothing. Run it on the same " +
			"machine, as the same\n" +
			"user or root; anything that it lacks permission to check is also a finding.\n" +
			"\n" +
			"With --admin, each replica that the address reaches checks its own config and host. For a server, the\n" +
			"checks of `chancery status` are included.\n" +
			"\n" + status.ExitCodes,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := process.CheckFormat(format, "text", "json"); err != nil {
				return err
			}
			var r *adminstatus.Report
			var err error
			switch {
			case selected.Socket == "":
				r, err = examine(cmd.Context(), selected.Config, offline)
			case selected.Config != "":
				err = errors.New("doctor: -c and --admin are mutually exclusive: a server checks only its own config")
			case offline:
				err = errors.New("doctor: --offline reads the files of a stopped server; use -c FILE on its host")
			default:
				r, err = askDiagnosis(cmd.Context(), selected.Socket, cmd.ErrOrStderr())
			}
			if err != nil {
				return err
			}
			return show(cmd.OutOrStdout(), format, (*status.Report)(r))
		},
	}
	selected.AddSocket(cmd)
	cmd.Flags().StringVarP(&selected.Config, "config", "c", "", "config file of a server or an agent (YAML)")
	cmd.Flags().StringVarP(&format, "output", "o", "text", "text or json")
	cmd.Flags().BoolVar(&offline, "offline", false, "the server or agent is meant to be down: check only files")
	return cmd
}

// examine looks at whatever the config is of.
func examine(ctx context.Context, file string, offline bool) (*adminstatus.Report, error) {
	data, err := process.ReadConfig(file)
	if err != nil {
		return nil, err
	}
	if isAgents(data) {
		s, err := agent.Load(file)
		if err != nil {
			return nil, err
		}
		return examineAgent(ctx, s, offline), nil
	}
	s, err := server.Load(file)
	if err != nil {
		return nil, err
	}
	if err := process.Absolute(".", &file); err != nil {
		return nil, err
	}
	return examineServer(ctx, s, file, offline), nil
}

// isAgents reports whether a config is an agent's: it has fields that only an agent's has. One that does not parse is left to
// the server's reader, whose errors say what is wrong.
func isAgents(data []byte) bool {
	var fields map[string]any
	if text, err := yamldoc.One(data); err != nil || json.Unmarshal(text, &fields) != nil {
		return false
	}
	for _, name := range []string{"tokenFile", "serverRoots", "identity", "machine"} {
		if _, ok := fields[name]; ok {
			return true
		}
	}
	return false
}

func show(out io.Writer, format string, r *status.Report) error {
	if format == "json" {
		if err := process.WriteJSON(out, r); err != nil {
			return err
		}
		return r.Err("doctor")
	}
	r.PrintSummary(out)
	fmt.Fprintf(out, "\nchecked: %s\n", strings.Join(r.Checked, ", "))
	return r.Err("doctor")
}
