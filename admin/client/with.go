package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/network"
)

// ErrDown means that nothing is listening on the socket.
var ErrDown = errors.New("no server is listening")

// Probe checks whether a server is listening. Unlike gRPC, it distinguishes a stopped server (ErrDown) from a
// permission error.
func Probe(ctx context.Context, path string) error {
	if IsRemote(path) { // never ErrDown, on which callers fall back to local files
		conn, err := Dial(ctx, path)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	conn, err := network.Dial(ctx, "unix", path)
	switch {
	case err == nil:
		return conn.Close()
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w: %w", ErrDown, err)
	}
	return err
}

// With calls f with a client for a running server, and makes gRPC errors readable.
func With(ctx context.Context, path string, timeout time.Duration,
	f func(context.Context, chanceryv1.AdminClient) error) error {
	return WithConn(ctx, path, timeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, chanceryv1.NewAdminClient(conn))
	})
}

// Call connects to a server, calls one method of the client that newClient makes, and explains any error.
func Call[Client, Request, Response any](
	ctx context.Context, path string, timeout time.Duration, newClient func(grpc.ClientConnInterface) Client,
	method func(Client, context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (response Response, err error) {
	err = WithConn(ctx, path, timeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		response, err = method(newClient(conn), ctx, request)
		return err
	})
	return response, err
}

// WithConn calls f with a connection to a running, supported server, and makes gRPC errors readable. The timeout covers
// both the connection and f.
func WithConn(ctx context.Context, path string, timeout time.Duration,
	f func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := Dial(ctx, path)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := Identify(ctx, conn); err != nil {
		return Explain(path, err)
	}
	return Explain(path, f(ctx, conn.ClientConn))
}
