package state

import (
	"context"
	"fmt"
	"time"

	cobra "github.com/spf13/cobra"
	grpc "google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/adminsocket"
	"github.com/chancery-project/chancery/internal/server"
)

func resealCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "reseal -c FILE", Short: "Re-encrypt the state with a new sealing key", Args: cli.NoArgs,
		Long: "Makes the running server seal the state with the first key in the sealing key file. After it " +
			"succeeds, the other\n" +
			"keys can be removed from the file. docs/recovery.md has the full procedure.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.Load(file)
			if err != nil {
				return err
			}
			var resp *chanceryv1.ResealStateResponse
			err = adminsocket.WithConn(cmd.Context(), s.AdminSocket(), time.Minute, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
				resp, err = chanceryv1.NewSealingClient(conn).ResealState(ctx, new(chanceryv1.ResealStateRequest))
				return err
			})
			if err != nil {
				return fmt.Errorf("state reseal: %w", err)
			}
			if keys := resp.GetRemainingKeys(); len(keys) > 0 {
				return fmt.Errorf("state reseal: keep the old sealing key: the keys %q in Secrets still need it. Replace them with `chancery rotate start --root`, then reseal again", keys)
			}
			fmt.Fprintln(cmd.OutOrStdout(),
				"The state is sealed with the first key. Create a new export: earlier exports need the old key.")
			return nil
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	return cmd
}
