// Package whoami implements `chancery whoami` and `chancery admin-cert`.
package whoami

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

const callTimeout = 30 * time.Second

// call makes one call of the service.
func call[Q, R any](ctx context.Context, server *adminflags.Flags,
	method func(adminv1.AccessClient, context.Context, Q, ...grpc.CallOption) (R, error), q Q,
) (R, error) {
	return cli.Call(ctx, server.Path, callTimeout, adminv1.NewAccessClient, method, q)
}

// WhoAmICommand returns `chancery whoami`.
func WhoAmICommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "whoami", Short: "Show your name and role on a server", Args: cli.NoArgs,
		Long: "Prints the name that the server records in its audit log for you, and your role: admin, viewer or\n" +
			"scoped. It also names your scopes. It fails, with the reason, if you have no role.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			me, err := call(cmd.Context(), &o.Server, adminv1.AccessClient.WhoAmI, new(adminv1.WhoAmIRequest))
			if err != nil {
				return fmt.Errorf("whoami: %w", err)
			}
			fields := map[string]any{
				"name": me.GetName(), "role": me.GetRole(), "trustDomain": me.GetTrustDomain(),
				"replica": me.GetReplica(),
			}
			scopes := ""
			if names := me.GetScopes(); len(names) > 0 {
				fields["scopes"] = names
				scopes = "Scopes:        " + process.Printable(strings.Join(names, ", ")) + "\n"
			}
			return cli.Printf(cmd.OutOrStdout(), o.Format, fields,
				"Name:          %s\nRole:          %s\n%sTrust domain:  %s\n",
				process.Printable(me.GetName()), me.GetRole(), scopes, me.GetTrustDomain())
		},
	})
}
