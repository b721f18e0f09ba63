package cli

import (
	"context"
	"time"

	"google.golang.org/grpc"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
)

// Call makes one call of the admin API, and makes gRPC errors readable. address is usually the Path of admin.Flags.
func Call[Client, Request, Response any](
	ctx context.Context, address func(context.Context) (string, error), timeout time.Duration,
	newClient func(grpc.ClientConnInterface) Client,
	method func(Client, context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (response Response, err error) {
	server, err := address(ctx)
	if err != nil {
		return response, err
	}
	err = adminclient.WithConn(ctx, server, timeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		response, err = method(newClient(conn), ctx, request)
		return err
	})
	return response, err
}
