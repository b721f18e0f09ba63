// Package server implements `chancery server`, `chancery authority` and `chancery bootstrap`.
package server

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/cmd/chancery/doctor"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

// Command returns `chancery server`.
func Command(extensions []server.Extension) *cobra.Command {
	var file string
	var logs cli.LogFlags
	cmd := &cobra.Command{
		Use: "server -c FILE", Short: "Run the certificate authority", Args: cli.NoArgs,
		Long: "Runs the certificate authority.\nExit code: 77 a PKCS#11 token rejected the PIN, 1 another error.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			logger, err := logs.Logger(cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			settings, err := server.Load(file, extensions)
			if err != nil {
				return err
			}
			settings.Doctor = doctor.Inside
			err = server.Serve(cmd.Context(), settings, logger)
			if errors.Is(err, backoff.ErrLockout) {
				return &cli.ExitError{Code: 77, Err: err} // the unit's RestartPreventExitStatus
			}
			return process.Ended(cmd.Context(), err)
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file (YAML)")
	logs.Add(cmd)
	return cmd
}
