// Package mesh implements `chancery mesh`, which shows the service registry of a running server.
package mesh

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/admin"
)

// timeout bounds a call to the server.
const timeout = 30 * time.Second

// Command returns `chancery mesh`.
func Command() *cobra.Command {
	cmd := &cobra.Command{Use: "mesh", Short: "Show the services that proxies are configured with"}
	cmd.AddCommand(statusCommand(), routeCommand(), externalCommand())
	return cmd
}

// call runs do against the server's Mesh service.
func call(ctx context.Context, server *admin.Flags, do func(context.Context, chanceryv1.MeshClient) error) error {
	return server.CallConn(ctx, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		return do(ctx, chanceryv1.NewMeshClient(conn))
	})
}
