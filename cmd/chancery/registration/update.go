package registration

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
)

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
			after := viewOf(change.GetAfter())
			warn(cmd, append(change.GetWarnings(), unmatched(after)...)...)
			message := "Updated registration %[1]s, now %[2]s: %[3]s.\n"
			if after.ID == args[0] {
				message = "Registration %[1]s is unchanged: %[3]s.\n"
			}
			return cli.Printf(cmd.OutOrStdout(), o.Format, struct {
				view
				Replaces string `json:"replaces"`
			}{after, args[0]}, message, args[0], after.ID, after)
		},
	})
	f.add(cmd)
	return cmd
}
