// Package agent implements the command `chancery agent`.
package agent

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/join"
	"github.com/chancery-project/chancery/diagnose/doctor"
	"github.com/chancery-project/chancery/internal/process"
	machinejoin "github.com/chancery-project/chancery/machine/join"
)

// options are the command's flags.
type options struct {
	file, token, tokenFile    string
	stateDir, socket, metrics string
}

// Command returns `chancery agent`.
func Command(extensions []agent.Extension) *cobra.Command {
	var o options
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "agent [-c FILE | --join TOKEN]", Args: cli.NoArgs,
		Short: "Serve SVIDs to the pods of a node, the processes of a machine, or one workload",
		Long: "Serves SVIDs over SDS and the SPIFFE Workload API. A machine outside Kubernetes needs no config\n" +
			"file: --join enrolls it, unless it is already enrolled, and without it the agent uses the enrollment\n" +
			"that `chancery join` has left in --state-dir.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx := cmd.Context()
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			settings, err := o.settings(cmd.Flags().Changed, extensions)
			if err != nil {
				return err
			}
			if cmd.Flags().Changed("join") || cmd.Flags().Changed("join-file") {
				if err := settings.Join(ctx, o.joinToken, logger); err != nil {
					return process.Ended(ctx, err)
				}
			}
			settings.SetDoctor(doctor.InsideAgent(settings))
			return process.Ended(ctx, agent.Serve(ctx, settings, logger))
		},
	}
	f := cmd.Flags()
	f.StringVarP(&o.file, "config", "c", "", "config file (YAML)")
	f.StringVar(&o.token, "join", "", "enroll this machine with a join token, unless it is already enrolled")
	f.StringVar(&o.tokenFile, "join-file", "", "like --join, with the token in a file, where other users cannot see it")
	f.StringVar(&o.stateDir, "state-dir", "", "without -c: the machine's state (default "+machinejoin.DefaultStateDir+")")
	f.StringVar(&o.socket, "socket", "", "without -c: the socket to serve (default "+agent.DefaultSocket+")")
	f.StringVar(&o.metrics, "metrics", "", "without -c: HOST:PORT of /metrics and /readyz (default 127.0.0.1:9444)")
	logs.Add(cmd)
	return cmd
}

// settings loads the config file, or describes a machine's agent by the flags.
func (o *options) settings(given func(flag string) bool, extensions []agent.Extension) (*agent.Settings, error) {
	switch {
	case given("join") && given("join-file"):
		return nil, errors.New("--join and --join-file are both set; use one")
	case o.file != "" && slices.ContainsFunc([]string{"state-dir", "socket", "metrics"}, given):
		return nil, errors.New("--state-dir, --socket and --metrics cannot be combined with -c; set " +
			"machine.stateDir, socket and metrics in the file")
	case given("config") || !slices.ContainsFunc([]string{"join", "join-file", "state-dir"}, given):
		return agent.Load(o.file, extensions)
	}
	c := agent.NewConfig(extensions)
	c.Machine = &agent.MachineConfig{StateDir: o.stateDir}
	c.Socket = o.socket
	c.Metrics = o.metrics
	return agent.FromConfig(*c)
}

func (o *options) joinToken() (string, error) {
	if o.tokenFile != "" {
		return join.ReadTokenFile("--join-file", o.tokenFile)
	}
	if o.token == "" {
		return "", errors.New("the join token is empty; create one with `chancery join-token create`")
	}
	return o.token, nil
}
