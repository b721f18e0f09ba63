package server

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/server/bootstrap"
	"github.com/chancery-project/chancery/trust"
)

// BootstrapCommand returns `chancery bootstrap`.
func BootstrapCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Set up the CA in a cluster (run by the Helm chart)", Args: cli.Group, RunE: cli.Help,
	}
	var c bootstrap.Config
	var domain, file, root string
	prepare := &cobra.Command{
		Use: "prepare", Short: "Verify the existing CA, or create the sealing key and an empty state", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if c.Domain, err = trust.ParseDomain(domain); err != nil {
				return fmt.Errorf("--trust-domain: %w", err)
			}
			c.State.InCluster = true
			return bootstrap.Prepare(cmd.Context(), c, cmd.OutOrStdout())
		},
	}
	prepare.Flags().StringVar(&domain, "trust-domain", "", "trust domain of the CA")
	prepare.Flags().StringVar(&c.Namespace, "namespace", "chancery", "namespace of the servers")
	prepare.Flags().StringVar(&c.State.Namespace, "state-namespace", "chancery-state", "namespace of the state")
	init := &cobra.Command{
		Use: "init -c FILE", Short: "Create the CA in a prepared state, or wait until it exists", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, roots, err := loadWithRoots(file, root)
			if err != nil {
				return err
			}
			return bootstrap.Init(cmd.Context(), s, roots, cmd.OutOrStdout())
		},
	}
	init.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	init.Flags().StringVar(&root, "root", "", "PEM certificate of an external root, whose key is not stored here")
	cmd.AddCommand(prepare, init)
	return cmd
}
