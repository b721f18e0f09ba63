// Package registration implements `chancery registration`, which gives identities to the processes of machines.
package registration

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/server/adminflags"
)

const timeout = time.Minute

// Command returns `chancery registration`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "registration", Short: "Give identities to the processes of enrolled machines",
	}, createCommand(), listCommand(), updateCommand(), deleteCommand(), applyCommand())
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
			r := jsonOf(resp.GetRegistration())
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
			all := []registrationJSON{}
			err := cli.EachPage(func(size uint32, token string) (string, error) {
				q.PageSize = size
				q.PageToken = token
				page, err := call(cmd, o, q, adminv1.RegistrationsClient.ListRegistrations)
				all = append(all, collect.Map(page.GetRegistrations(), jsonOf)...)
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
			return printDeleted(cmd.OutOrStdout(), o.Format, jsonOf(resp.GetRegistration()))
		},
	})
}

func updateCommand() *cobra.Command {
	o := new(adminflags.Options)
	f := new(fields)
	cmd := o.AddTo(&cobra.Command{
		Use:   "update REGISTRATION -c FILE|--admin ADDRESS",
		Short: "Change a registration and keep its place in the order", Args: cli.OneArg,
		Long: "Changes the fields whose flags are given; a repeatable flag replaces the whole list, and '' or 0 " +
			"clears a field.\nThe registration gets a new ID, and every process keeps its default identity.",
		Example: "  chancery registration update 3f2a9c41d07be5a86c10 --dns-name db.example.org -c server.yaml",
		RunE: func(cmd *cobra.Command, args []string) error {
			values, err := f.request(cmd)
			if err != nil {
				return err
			}
			q := &adminv1.UpdateRegistrationRequest{Id: args[0], Values: values, Fields: changedFields(cmd)}
			if len(q.Fields) == 0 {
				return errors.New("registration update: nothing to change; give a flag such as --selector")
			}
			change, err := call(cmd, o, q, adminv1.RegistrationsClient.UpdateRegistration)
			if err != nil {
				return err
			}
			after := jsonOf(change.GetAfter())
			warn(cmd, append(change.GetWarnings(), unmatched(after)...)...)
			message := "Updated registration %[1]s, now %[2]s: %[3]s.\n"
			if after.ID == args[0] {
				message = "Registration %[1]s is unchanged: %[3]s.\n"
			}
			return cli.Printf(cmd.OutOrStdout(), o.Format, struct {
				registrationJSON
				Replaces string `json:"replaces"`
			}{after, args[0]}, message, args[0], after.ID, after)
		},
	})
	f.add(cmd)
	return cmd
}
