// Package downstream implements `chancery downstream`, which manages the servers under a parent CA.
package downstream

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

const callTimeout = time.Minute

// action is the work of a subcommand.
type action func(ctx context.Context, c adminv1.DownstreamClient, args []string, out io.Writer, format string) error

// Command returns `chancery downstream`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "downstream", Short: "Add, change, list or forget the clusters under this CA",
		Long: "Manages the downstream servers of a parent CA. See docs/clusters/downstream.md.",
	}, addCommand(), listCommand(), setCommand(), defaultsCommand(), subcommand(forget, &cobra.Command{
		Use: "forget -c FILE|--admin ADDRESS NAME", Short: "Stop waiting for a downstream server", Args: cli.OneArg,
		Long: "Rotations and revocations no longer wait for the server. If it follows this CA, it is also refused\n" +
			"until `chancery downstream allow`. Its issuer stays valid until it expires or the root is replaced.\n" +
			"The record of an added cluster is removed an hour after that issuer has expired.\n" +
			"Exit code 2 (INCOMPLETE): it is forgotten, but a cluster has not confirmed the removal of its JWT keys.",
	}), subcommand(allow, &cobra.Command{
		Use: "allow -c FILE|--admin ADDRESS NAME", Short: "Let a forgotten server join again", Args: cli.OneArg,
		Long: "Deletes the record of a forgotten server. If it is running, it catches up by itself, and so does\n" +
			"any copy of it. A cluster that got its join token before a compromise rotation is refused, and needs\n" +
			"`chancery downstream add --replace`.",
	}))
}

// subcommand completes a command whose work needs a connection to the server.
func subcommand(do action, cmd *cobra.Command) *cobra.Command {
	o := new(adminflags.Options)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return do.run(cmd, o, args) }
	return o.AddTo(cmd)
}

// run connects to the server that o selects, and performs the action.
func (do action) run(cmd *cobra.Command, o *adminflags.Options, args []string) error {
	err := o.Server.CallConn(cmd.Context(), callTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		return do(ctx, adminv1.NewDownstreamClient(conn), args, cmd.OutOrStdout(), o.Format)
	})
	return cli.Prefix("downstream "+cmd.Name(), err)
}

func listCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List the downstream servers", Args: cli.NoArgs,
		Long: "Prints what each downstream server last reported: its version, issuer, roots, rotation and findings.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			address, err := o.Server.Path(cmd.Context())
			if err != nil {
				return err
			}
			now := time.Now()
			all, err := status.SurveyClusters(cmd.Context(), address, now)
			if err != nil {
				return fmt.Errorf("downstream list: %w", err)
			}
			return printList(cmd.OutOrStdout(), o.Format, all, now)
		},
	})
}

// forget is the action of `downstream forget`. If the server shared its JWT keys, it waits until the other clusters
// have dropped them.
func forget(ctx context.Context, c adminv1.DownstreamClient, args []string, out io.Writer, format string) error {
	was, err := c.ForgetDownstream(ctx, &adminv1.ChangeDownstreamRequest{Name: args[0]})
	if err != nil {
		return err
	}
	var incomplete error
	if was.GetSharesJwtKeys() && was.GetCountsUntil() != nil {
		incomplete = awaitExclusion(ctx, c, was.GetName())
	}
	result := map[string]any{"name": was.GetName(), "forgotten": true}
	return cmp.Or(cli.Print(out, format, result, func(out io.Writer) { printForgotten(out, was) }), incomplete)
}

// printForgotten explains the effects of forgetting a server. was is its record from before.
func printForgotten(out io.Writer, was *adminv1.DownstreamCluster) {
	then := "If it is still listed in `issuers`, it counts again once it renews its issuer."
	if was.GetUnjoined() {
		then = "Its join token no longer works."
	} else if was.GetFollows() {
		then = fmt.Sprintf("It is refused until `chancery downstream allow %s`.", was.GetName())
	}
	fmt.Fprintf(out, "Downstream server %s is forgotten. %s\n", process.Printable(was.GetName()), process.Printable(then))
	if was.GetFollows() && was.GetCountsUntil() == nil {
		fmt.Fprintln(out, "This CA has no record of an issuer for it.")
	} else {
		fmt.Fprintf(out, "Its issuer stays valid until it expires. If its keys may be compromised, do not allow it "+
			"again, and do this:\n%s\n", cli.LinkDocs(process.Printable(was.GetIfStolen())))
	}
	if strings.Contains(was.GetIdentity(), "/sa/") {
		fmt.Fprintln(out, "Its cluster's tokens still get SVIDs from this CA, unless its entry in `clusters` has "+
			"downstreamAccount.")
	}
}

func allow(ctx context.Context, c adminv1.DownstreamClient, args []string, out io.Writer, format string) error {
	was, err := c.AllowDownstream(ctx, &adminv1.ChangeDownstreamRequest{Name: args[0]})
	if err != nil {
		return err
	}
	result := map[string]any{"name": was.GetName(), "forgotten": false}
	return cli.Print(out, format, result, func(out io.Writer) { printAllowed(out, was) })
}

func printAllowed(out io.Writer, was *adminv1.DownstreamCluster) {
	name := process.Printable(was.GetName())
	if was.GetUnjoined() {
		fmt.Fprintf(out, "The record of cluster %s is deleted, because it had not joined. To let it join, run\n"+
			"`chancery downstream add %[1]s --server HOST:PORT`.\n", name)
		return
	}
	fmt.Fprintf(out, "Downstream server %s may join again.\n", name)
}

// printList prints the table of all clusters, and then what each reports.
func printList(out io.Writer, format string, all []status.Cluster, now time.Time) error {
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"clusters": append([]status.Cluster{}, all...)})
	}
	if len(all) == 0 {
		fmt.Fprintln(out, "No downstream server has an issuer from this CA.")
		return nil
	}
	lines := status.ClusterTable(all, len(all), now)
	for _, c := range all {
		if details := c.Details(); len(details) > 0 {
			lines = append(append(lines, ""), details...)
		}
	}
	for _, line := range lines {
		_ = cli.PrintWrapped(out, line, 4)
	}
	return nil
}
