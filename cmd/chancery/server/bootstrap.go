package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust"
)

// BootstrapCommand returns `chancery bootstrap`.
func BootstrapCommand(extensions bootstrap.Extensions) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{
		Use: "bootstrap", Short: "Set up and back up the CA in a cluster (run by the Helm chart)",
	})
	c := bootstrap.Config{Extensions: extensions}
	var domain, file, root, key string
	var keep int
	parse := func(*cobra.Command, []string) (err error) {
		c.Domain, err = trust.ParseDomain(domain)
		if err != nil {
			return fmt.Errorf("--trust-domain: %w", err)
		}
		c.State.InCluster = true
		return nil
	}
	prepare := &cobra.Command{
		Use: "prepare", Short: "Verify or restore the CA, or create the sealing key and an empty state",
		Long: "Checks the release's configs, and then verifies, restores or prepares the CA.\n" + jobExitCodes,
		Args: cli.NoArgs, PreRunE: parse,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			c.Plan, err = guard(cmd, "upgrade", extensions)
			if err != nil {
				return err
			}
			if sources := os.Getenv("CHANCERY_SOURCES"); sources != "" { // set by the chart
				c.Sources, err = server.ParseSources([]byte(sources), extensions.Server)
				if err != nil {
					return fmt.Errorf("server.config: %w", err)
				}
			}
			return withExitCode(bootstrap.Prepare(cmd.Context(), c, cmd.OutOrStdout()))
		},
	}
	prepare.Flags().StringVar(&c.Namespace, "namespace", "chancery", "namespace of the servers")
	prepare.Flags().StringVar(&c.RecoverFrom, "recover-from", "", "Secret that describes the theft of a server")
	prepare.Flags().StringVar(&c.RestoreFrom, "restore-from", "",
		"Secret in that namespace with a backup to restore; no CA is created")
	backup := &cobra.Command{
		Use: "backup", Short: "Store a verified export in a Secret, and delete the oldest ones",
		Args: cli.NoArgs, PreRunE: parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			sealer, err := keys.LoadSealer(key)
			if err != nil {
				return err
			}
			return bootstrap.Backup(cmd.Context(), c, sealer, keep, time.Now(), cmd.OutOrStdout())
		},
	}
	backup.Flags().StringVar(&key, "sealing-key", "/etc/chancery/sealing/state.key", "file with the sealing key")
	backup.Flags().IntVar(&keep, "keep", 48, "number of backups to keep")
	for _, sub := range []*cobra.Command{prepare, backup} {
		sub.Flags().StringVar(&domain, "trust-domain", "", "trust domain of the CA")
		sub.Flags().StringVar(&c.State.Namespace, "state-namespace", "chancery-state", "namespace of the state")
		sub.Flags().StringVar(&c.BackupNamespace, "backup-namespace", "chancery-backups", "namespace of the backups")
	}
	init := &cobra.Command{
		Use: "init -c FILE", Short: "Create the CA in a prepared state, or wait until it exists", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.Load(file, extensions.Server)
			if err != nil {
				return err
			}
			return bootstrap.Init(cmd.Context(), s, func() ([]*x509.Certificate, error) {
				_, roots, err := loadWithRoots(file, root, extensions.Server)
				return roots, err
			}, cmd.OutOrStdout())
		},
	}
	init.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	init.Flags().StringVar(&root, "root", "", "PEM certificate of an external root, whose key is not stored here")
	cmd.AddCommand(prepare, init, backup, guardCommand(extensions))
	return cmd
}

// planEnv has the chart's description of the release.
const planEnv = "CHANCERY_PLAN"

func guardCommand(extensions bootstrap.Extensions) *cobra.Command {
	return &cobra.Command{
		Use: "guard upgrade|rollback|uninstall", Short: "Fail if a Helm command would remove a feature that is in use",
		Long: "Fails if a Helm command would remove a feature that is in use, or stop the pods.\n" + jobExitCodes,
		Args: cli.OneArg, ValidArgs: []string{"upgrade", "rollback", "uninstall"},
		RunE: func(cmd *cobra.Command, args []string) error {
			_, err := guard(cmd, args[0], extensions)
			return err
		},
	}
}

// guard checks the release in planEnv for a Helm command, and returns that release's plan.
func guard(cmd *cobra.Command, command string, extensions bootstrap.Extensions) (*dependents.Plan, error) {
	plan, err := dependents.ParsePlan(os.Getenv(planEnv))
	if err != nil {
		return nil, fmt.Errorf("%s, which the Helm chart sets: %w", planEnv, err)
	}
	return plan, withExitCode(bootstrap.Guard(cmd.Context(), "", command, plan, extensions, cmd.OutOrStdout()))
}

const jobExitCodes = "Exit code: 2 the release's pods could not start, 1 another error."

// withExitCode marks the errors after which the Job's podFailurePolicy allows no retry.
func withExitCode(err error) error {
	if errors.Is(err, bootstrap.ErrCannotStart) {
		return &cli.ExitError{Code: 2, Err: err}
	}
	return err
}
