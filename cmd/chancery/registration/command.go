// Package registration implements `chancery registration`, which gives identities to the processes of machines.
package registration

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/cmd/chancery/admin"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	pb "github.com/chancery-project/chancery/internal/api/registrationsv1"
)

const timeout = time.Minute

// Command returns `chancery registration`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "registration", Short: "Give identities to the processes of enrolled machines",
		Args: cli.Group, RunE: cli.Help,
	}
	cmd.AddCommand(createCommand(), listCommand(), deleteCommand())
	return cmd
}

// common holds the flags of each subcommand.
type common struct {
	server admin.Flags
	format string
}

func (c *common) add(cmd *cobra.Command) {
	c.server.Add(cmd)
	cli.AddFormat(cmd, &c.format)
}

// call makes one call to the server, and prefixes its error with the subcommand.
func call[Request, Response any](
	cmd *cobra.Command, c *common, request Request,
	method func(pb.RegistrationsClient, context.Context, Request, ...grpc.CallOption) (Response, error),
) (resp Response, err error) {
	err = c.server.CallConn(cmd.Context(), timeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		resp, err = method(pb.NewRegistrationsClient(conn), ctx, request)
		return err
	})
	if err != nil {
		err = fmt.Errorf("registration %s: %w", cmd.Name(), err)
	}
	return resp, err
}

func createCommand() *cobra.Command {
	c, q := new(common), new(pb.CreateRegistrationRequest)
	cmd := &cobra.Command{
		Use:   "create --id ID --machine NAME|--group GROUP --selector TYPE:VALUE... -c FILE|--admin ADDRESS",
		Short: "Give an identity to the processes that match all selectors", Args: cli.NoArgs,
		Long: "Gives a SPIFFE ID to the processes that match all selectors, on one machine or on each machine of a " +
			"group.\nSelectors are uid:N, user:NAME, gid:N, group:NAME, unit:NAME.service, path:/FILE and " +
			"sha256:HEX.\nCreating the same registration again changes nothing.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := call(cmd, c, q, pb.RegistrationsClient.CreateRegistration)
			if err != nil {
				return err
			}
			r := viewOf(resp.GetRegistration())
			if r.Machines == 0 {
				fmt.Fprintf(cmd.ErrOrStderr(), "Warning: no enrolled machine matches %s yet.\n", r.target())
			}
			return printCreated(cmd.OutOrStdout(), c.format, r, resp.GetExisted())
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&q.SpiffeId, "id", "", "SPIFFE ID to give, or its path")
	flags.StringVar(&q.Machine, "machine", "", "name of the machine that runs the workload")
	flags.StringVar(&q.Group, "group", "", "group of the machines that run the workload")
	flags.StringArrayVar(&q.Selectors, "selector", nil, "condition on the process, as TYPE:VALUE (repeatable)")
	flags.StringVar(&q.Hint, "hint", "", "label by which a workload with several SVIDs chooses one")
	c.add(cmd)
	return cmd
}

func listCommand() *cobra.Command {
	c, q := new(common), new(pb.ListRegistrationsRequest)
	cmd := &cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List registrations", Args: cli.NoArgs,
		Long: "Prints the registrations, oldest first, with the number of enrolled machines that each applies to.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []*pb.RegistrationInfo
			err := cli.EachPage(func(size uint32, token string) (string, error) {
				q.PageSize, q.PageToken = size, token
				page, err := call(cmd, c, q, pb.RegistrationsClient.ListRegistrations)
				all = append(all, page.GetRegistrations()...)
				return page.GetNextPageToken(), err
			})
			if err != nil {
				return err
			}
			return printList(cmd.OutOrStdout(), c.format, all)
		},
	}
	cmd.Flags().StringVar(&q.Machine, "machine", "", "list only those of this machine and of its group")
	cmd.Flags().StringVar(&q.Group, "group", "", "list only those of this group")
	c.add(cmd)
	return cmd
}

func deleteCommand() *cobra.Command {
	c := new(common)
	cmd := &cobra.Command{
		Use: "delete REGISTRATION -c FILE|--admin ADDRESS", Short: "Delete a registration", Args: cli.OneArg,
		Long: "Deletes a registration, named as in the first column of `chancery registration list`. Agents " +
			"withdraw its\nSVIDs. Copies that a workload has kept stay valid until they expire or are revoked.",
		RunE: func(cmd *cobra.Command, args []string) error {
			resp, err := call(cmd, c, &pb.DeleteRegistrationRequest{Id: args[0]},
				pb.RegistrationsClient.DeleteRegistration)
			if err != nil {
				return err
			}
			return printDeleted(cmd.OutOrStdout(), c.format, viewOf(resp.GetRegistration()))
		},
	}
	c.add(cmd)
	return cmd
}
