package cli

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
)

// Call makes one call of the admin API, and makes gRPC errors readable. address is usually the Path of
// adminflags.Flags.
func Call[Client, Request, Response any](
	ctx context.Context, address func(context.Context) (string, error), timeout time.Duration,
	newClient func(grpc.ClientConnInterface) Client,
	method func(Client, context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (response Response, err error) {
	server, err := address(ctx)
	if err != nil {
		return response, err
	}
	return client.Call(ctx, server, timeout, newClient, method, request)
}
