// Package registration implements `chancery registration`, which gives identities to the processes of machines.
package registration

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/collect"
)

const timeout = time.Minute

// Command returns `chancery registration`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "registration", Short: "Give identities to the processes of enrolled machines",
	}, createCommand(), listCommand(), updateCommand(), deleteCommand(), applyCommand())
}

// call makes one call to the server, and prefixes its error with the subcommand.
func call[Request, Response any](
	cmd *cobra.Command, o *adminflags.Options, request Request,
	method func(adminv1.RegistrationsClient, context.Context, Request, ...grpc.CallOption) (Response, error),
) (resp Response, err error) {
	send := func(ctx context.Context) (err error) {
		resp, err = cli.Call(ctx, o.Server.Path, timeout, adminv1.NewRegistrationsClient, method, request)
		return err
	}
	if dryRun, _ := cmd.Flags().GetBool("dry-run"); !dryRun && isTerminal(cmd.InOrStdin()) && isTerminal(cmd.ErrOrStderr()) {
		err = sendConfirmed(cmd, send)
	} else {
		err = send(cmd.Context())
	}
	return resp, cli.Prefix("registration "+cmd.Name(), err)
}

func createCommand() *cobra.Command {
	o := new(adminflags.Options)
	f := new(fields)
	cmd := o.AddTo(&cobra.Command{
		Use:   "create --id ID --machine NAME|--group GROUP --selector TYPE:VALUE... -c FILE|--admin ADDRESS",
		Short: "Give an identity to the processes that match all selectors", Args: cli.NoArgs,
		Long: "Gives a SPIFFE ID to the processes that match all selectors, on one machine or on each machine of a " +
			"group.\nSelectors are uid:N, user:NAME, gid:N, group:NAME, unit:NAME.service, path:/FILE, " +
			"sha256:HEX and container-*.\nCreating the same registration again changes nothing.",
		Example: "  chancery registration create --id /db --machine db-1 --selector user:postgres " +
			"--dns-name db.example.org -c server.yaml",
		RunE: func(cmd *cobra.Command, _ []string) error {
			q, err := f.request(cmd)
			if err != nil {
				return err
			}
			resp, err := call(cmd, o, q, adminv1.RegistrationsClient.CreateRegistration)
			if err != nil {
				return err
			}
			r := viewOf(resp.GetRegistration())
			warn(cmd, append(resp.GetWarnings(), unmatched(r)...)...)
			return printCreated(cmd.OutOrStdout(), o.Format, r, resp.GetExisted())
		},
	})
	f.add(cmd)
	return cmd
}

func listCommand() *cobra.Command {
	o := new(adminflags.Options)
	q := new(adminv1.ListRegistrationsRequest)
	cmd := o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List registrations", Args: cli.NoArgs,
		Long: "Prints the registrations, oldest first, with the number of enrolled machines that each applies to.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all := []view{}
			err := cli.EachPage(func(size uint32, token string) (string, error) {
				q.PageSize = size
				q.PageToken = token
				page, err := call(cmd, o, q, adminv1.RegistrationsClient.ListRegistrations)
				all = append(all, collect.Map(page.GetRegistrations(), viewOf)...)
				return page.GetNextPageToken(), err
			})
			if err != nil {
				return err
			}
			return printList(cmd.OutOrStdout(), o.Format, all)
		},
	})
	cmd.Flags().StringVar(&q.Machine, "machine", "", "list only those of this machine and of its group")
	cmd.Flags().StringVar(&q.Group, "group", "", "list only those of this group")
	return cmd
}

func deleteCommand() *cobra.Command {
	o := new(adminflags.Options)
	return o.AddTo(&cobra.Command{
		Use: "delete REGISTRATION -c FILE|--admin ADDRESS", Short: "Delete a registration", Args: cli.OneArg,
		Long: "Deletes a registration, named as in the first column of `chancery registration list`. Agents " +
			"withdraw its\nSVIDs. Copies that a workload has kept stay valid until they expire or are revoked.",
		RunE: func(cmd *cobra.Command, args []string) error {
			resp, err := call(cmd, o, &adminv1.DeleteRegistrationRequest{Id: args[0]},
				adminv1.RegistrationsClient.DeleteRegistration)
			if err != nil {
				return err
			}
			warn(cmd, resp.GetWarnings()...)
			return printDeleted(cmd.OutOrStdout(), o.Format, viewOf(resp.GetRegistration()))
		},
	})
}
