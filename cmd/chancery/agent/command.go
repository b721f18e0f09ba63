// Package agent implements the command `chancery agent`.
package agent

import (
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/process"
)

// Command returns `chancery agent`.
func Command() *cobra.Command {
	var file string
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "agent -c FILE", Short: "Serve SVIDs to the pods of a node, or to one workload", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			settings, err := agent.Load(file)
			if err != nil {
				return err
			}
			return process.Ended(cmd.Context(), agent.Serve(cmd.Context(), settings, logger))
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file (YAML)")
	logs.Add(cmd)
	return cmd
}
