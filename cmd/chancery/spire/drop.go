package spire

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/spire/spireapi"
	"github.com/chancery-project/chancery/trust"
)

func dropCommand(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "drop [--spire-socket PATH]", Short: "Stop trusting SPIRE, unless that would break workloads",
		Args: cli.NoArgs,
		Long: "Shows SPIRE's roots and JWT keys, and the agents and identities that SPIRE still serves. If no\n" +
			"agent is left, it removes the roots and keys from all bundles. Without --spire-socket nothing can be\n" +
			"checked, so --force is needed. `chancery spire follow` undoes it.\n" +
			"Exit code: 0 dropped, or safe to drop; 2 workloads would or might break; 1 an error.",
		RunE: o.drop,
	}
	o.addSocket(cmd)
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "only show what would break")
	cmd.Flags().BoolVar(&o.force, "force", false, "drop even if workloads would or might break")
	return cmd
}

func (o *options) drop(cmd *cobra.Command, _ []string) error {
	ctx := cmd.Context()
	st, err := o.status(ctx)
	if err != nil {
		return err
	}
	if !st.GetFollowing() {
		return printStatus(cmd.OutOrStdout(), o.Format, st)
	}
	r := dropJSON{statusJSON: toJSON(st)}
	found := "SPIRE's agents were not checked"
	if o.socket != "" {
		if err := o.withSPIRE(ctx, st, func(ctx context.Context, spire *spireapi.Client, _ trust.Domain) (err error) {
			r.Breaks, err = spire.Usage(ctx, time.Now())
			return err
		}); err != nil {
			return err
		}
		found = fmt.Sprintf("SPIRE has %s with %s",
			text.Count(len(r.Breaks.Agents), "live agent"), text.Count(len(r.Breaks.Identities), "identity"))
	}
	safe := r.Breaks != nil && len(r.Breaks.Agents) == 0
	r.Dropped = !o.dryRun && (safe || o.force)
	if r.Dropped {
		q := &adminv1.DropFollowedRequest{Note: found}
		if _, err := call(ctx, o, adminv1.SPIREClient.DropFollowed, q); err != nil {
			return err
		}
		r.Following = false
	}
	if err := printDrop(cmd.OutOrStdout(), o.Format, r); err != nil || safe || r.Dropped {
		return err
	}
	remedy := "; move their workloads and run `spire-server agent evict`, or add --force"
	if r.Breaks == nil {
		remedy = "; add --spire-socket to check them, or --force"
	}
	return cli.Exitf(2, "nothing was dropped: %s%s", found, remedy)
}
