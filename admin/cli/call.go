package cli

import (
	"cmp"
	"context"
	"crypto"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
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

// whoAmITimeout bounds the call for a server's trust domain or key type.
const whoAmITimeout = 10 * time.Second

// FullID returns the SPIFFE ID that an argument names. If the argument is only a path, such as /ns/shop/sa/web, FullID
// asks the server at address for its current trust domain.
func FullID(ctx context.Context, arg string, address func(context.Context) (string, error)) (string, error) {
	if err := client.CheckID(arg); err != nil || !strings.HasPrefix(arg, "/") {
		return arg, err
	}
	who, err := whoAmI(ctx, address)
	if err != nil {
		return "", err
	}
	return client.FullID(arg, who.GetTrustDomain()), nil
}

func whoAmI(ctx context.Context, address func(context.Context) (string, error)) (*adminv1.WhoAmIResponse, error) {
	return Call(ctx, address, whoAmITimeout, adminv1.NewAccessClient, adminv1.AccessClient.WhoAmI,
		new(adminv1.WhoAmIRequest))
}

// GenerateKey generates a key of the type in the flag --key-type. If that is empty, it asks the server at address for
// the type of its SVIDs.
func GenerateKey(
	ctx context.Context, flag string, address func(context.Context) (string, error),
) (crypto.Signer, error) {
	if flag != "" {
		key, err := ca.GenerateKey(ca.KeyType(flag))
		return key, Prefix("--key-type", err)
	}
	who, err := whoAmI(ctx, address)
	if err != nil {
		return nil, err
	}
	return ca.GenerateKey(cmp.Or(ca.KeyType(who.GetKeyType()), ca.P256))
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
