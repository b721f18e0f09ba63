package cli

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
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

// domainTimeout bounds the call for a server's trust domain.
const domainTimeout = 10 * time.Second

// FullID returns the SPIFFE ID that an argument names. If the argument is only a path, such as /ns/shop/sa/web, FullID
// asks the server at address for its current trust domain.
func FullID(ctx context.Context, arg string, address func(context.Context) (string, error)) (string, error) {
	if err := client.CheckID(arg); err != nil || !strings.HasPrefix(arg, "/") {
		return arg, err
	}
	who, err := Call(ctx, address, domainTimeout, adminv1.NewAccessClient, adminv1.AccessClient.WhoAmI,
		new(adminv1.WhoAmIRequest))
	if err != nil {
		return "", err
	}
	return client.FullID(arg, who.GetTrustDomain()), nil
}

// pageSize is how many entries a command asks for in one call.
const pageSize = 10000

// EachPage calls get for each page of a list, with the token that the previous call returned.
func EachPage(get func(size uint32, token string) (next string, err error)) error {
	token, err := get(pageSize, "")
	for err == nil && token != "" {
		token, err = get(pageSize, token)
	}
	return err
}
