// Package spire implements `chancery spire`: the commands for moving over from SPIRE within one trust domain. To follow
// SPIRE's bundle is to add its roots and JWT keys to the bundles of this CA. To share is to give SPIRE those of this
// CA.
package spire

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/spire/spireapi"
	"github.com/chancery-project/chancery/trust"
)

const (
	callTimeout = time.Minute
	watchEvery  = 5 * time.Second
)

var errNotFollowing = errors.New("SPIRE's bundle is not followed; start with `chancery spire follow FILE`")

// options are the flags of one subcommand.
type options struct {
	adminflags.Options
	socket               string
	watch, force, dryRun bool

	url, profile, endpointID, webRoots string
	keyTTL                             time.Duration
}

// Command returns `chancery spire`. dev is the admin socket of `chancery dev`.
func Command(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{
		Use: "spire", Short: "Move over from SPIRE within one trust domain",
		Long: "Makes the workloads of SPIRE and of this CA trust each other while they move. See " +
			"docs/move-in/spire.md.",
	})
	for _, build := range []func(*options) *cobra.Command{
		followCommand, shareCommand, statusCommand, podsCommand, dropCommand,
	} {
		o := &options{Options: adminflags.Options{Server: adminflags.Flags{Dev: dev}}}
		sub := o.AddTo(build(o))
		run := sub.RunE
		sub.RunE = func(sub *cobra.Command, args []string) error {
			return cli.Prefix("spire "+sub.Name(), run(sub, args))
		}
		cmd.AddCommand(sub)
	}
	return cmd
}

func statusCommand(o *options) *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Show whether the workloads of both CAs trust each other", Args: cli.NoArgs,
		Long: "Prints SPIRE's roots and JWT keys, their source, and any problems. Agents and fetches are those\n" +
			"of the server that answers.\nExit code: 0 no problem, 2 a problem, 1 an error.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := o.status(cmd.Context())
			if err != nil {
				return err
			}
			if err := printStatus(cmd.OutOrStdout(), o.Format, st); err != nil || len(st.GetProblems()) == 0 {
				return err
			}
			return cli.Exitf(2, "there are problems")
		},
	}
}

func (o *options) addSocket(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.socket, "spire-socket", "", "the admin socket of spire-server, its socket_path")
}

// call makes one call of the admin service.
func call[Q any](
	ctx context.Context, o *options,
	method func(adminv1.SPIREClient, context.Context, Q, ...grpc.CallOption) (*adminv1.FollowedStatus, error), q Q,
) (*adminv1.FollowedStatus, error) {
	return cli.Call(ctx, o.Server.Path, callTimeout, adminv1.NewSPIREClient, method, q)
}

func (o *options) status(ctx context.Context) (*adminv1.FollowedStatus, error) {
	return call(ctx, o, adminv1.SPIREClient.GetFollowed, new(adminv1.GetFollowedRequest))
}

// withSPIRE calls the SPIRE server of a status's trust domain.
func (o *options) withSPIRE(
	ctx context.Context, st *adminv1.FollowedStatus, do func(context.Context, *spireapi.Client, trust.Domain) error,
) error {
	td, err := trust.ParseDomain(st.GetTrustDomain())
	if err != nil {
		return err
	}
	client, err := spireapi.Open(o.socket, td)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return do(ctx, client, td)
}

// step is one round of --watch. It gets the server's status and returns the resulting one, which may be nil if there
// was nothing to do.
type step func(context.Context, *adminv1.FollowedStatus) (*adminv1.FollowedStatus, error)

// keepUp repeats a step until the command is interrupted or SPIRE's bundle is dropped. It prints each change, and each
// error once.
func (o *options) keepUp(cmd *cobra.Command, next step) error {
	ctx := cmd.Context()
	failure := ""
	for clock.Sleep(ctx, watchEvery) {
		st, err := o.status(ctx)
		if err == nil && !st.GetFollowing() {
			fmt.Fprintln(cmd.ErrOrStderr(), "SPIRE's bundle was dropped; stopping.")
			return nil
		} else if err == nil {
			st, err = next(ctx, st)
		}
		if err == nil && st.GetChanged() {
			if err := printStatus(cmd.OutOrStdout(), o.Format, st); err != nil {
				return err
			}
		}
		switch {
		case err == nil:
			failure = ""
		case ctx.Err() == nil && err.Error() != failure:
			failure = err.Error()
			fmt.Fprintf(cmd.ErrOrStderr(), "%s; retrying every %s\n", process.Printable(failure), watchEvery)
		}
	}
	return nil
}
