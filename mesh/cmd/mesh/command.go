// Package mesh implements `chancery mesh`, which shows the service registry of a running server.
package mesh

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/server/adminflags"
)

// timeout bounds a call to the server.
const timeout = 30 * time.Second

// Command returns `chancery mesh`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{Use: "mesh", Short: "Show the services that proxies are configured with"},
		statusCommand(), routeCommand(), externalCommand())
}

// call calls a method of the server's Mesh service.
func call[Q, R any](
	ctx context.Context, server *adminflags.Flags,
	method func(chanceryv1.MeshClient, context.Context, Q, ...grpc.CallOption) (R, error), q Q,
) (R, error) {
	return cli.Call(ctx, server.Path, timeout, chanceryv1.NewMeshClient, method, q)
}
