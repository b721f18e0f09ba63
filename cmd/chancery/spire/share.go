package spire

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/spire/spireapi"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

func shareCommand(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "share --spire-socket PATH", Short: "Give SPIRE this CA's roots and JWT keys", Args: cli.NoArgs,
		Long: "Appends this CA's roots and JWT keys to SPIRE's bundle, and updates the followed copy.\n" +
			"Run it beside spire-server. Root and key rotations wait for it, so keep it running with --watch.\n" +
			"SPIRE has no command to remove a root: it stays there until it expires.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.socket == "" {
				return errors.New("--spire-socket is missing; set it to the socket_path of spire-server")
			}
			if o.keyTTL < time.Hour {
				return errors.New("--jwt-key-ttl must be at least 1h")
			}
			st, err := o.status(cmd.Context())
			if err != nil {
				return err
			} else if !st.GetFollowing() {
				return errNotFollowing
			}
			if st, err = o.share(cmd.Context(), st); err != nil {
				return err
			}
			if err := printStatus(cmd.OutOrStdout(), o.Format, st); err != nil || !o.watch {
				return err
			}
			return o.keepUp(cmd, o.share)
		},
	}
	o.addSocket(cmd)
	cmd.Flags().BoolVar(&o.watch, "watch", false, "repeat every 5s, until the bundle is dropped")
	cli.AddDuration(cmd, &o.keyTTL, "jwt-key-ttl", 14*24*time.Hour,
		"how long SPIRE keeps a JWT key unless it is shared again")
	return cmd
}

// share appends this CA's roots and JWT keys to SPIRE's bundle. Unless the server's copy of that bundle is then current
// and lacks nothing, it sends the server the new one.
func (o *options) share(ctx context.Context, st *adminv1.FollowedStatus) (*adminv1.FollowedStatus, error) {
	var theirs *spiffebundle.Bundle
	err := o.withSPIRE(ctx, st, func(ctx context.Context, spire *spireapi.Client, td trust.Domain) error {
		ours, err := spiffebundle.Parse(td, st.GetOwnBundle())
		if err == nil {
			theirs, err = spire.Share(ctx, ours, o.keyTTL, time.Now())
		}
		return err
	})
	if err != nil || (theirs.Sequence == st.GetSequence() && len(st.GetMissing()) == 0) {
		return st, err
	}
	data, err := theirs.Marshal()
	if err == nil {
		st, err = o.update(ctx, data)
	}
	if err != nil {
		return nil, fmt.Errorf("SPIRE has this CA's roots and JWT keys, but the followed copy was not updated: %w", err)
	}
	return st, nil
}
