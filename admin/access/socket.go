package access

import (
	"context"
	"fmt"
	"net"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sds/socket"
)

// Listen opens the admin socket, for root and the server's own user.
func Listen(path string) (net.Listener, error) {
	l, err := socket.Listen(path)
	if err != nil {
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	// Other users can connect until this chmod, but each call checks the peer anyway.
	if err := sys.ChmodSocket(path, 0o600); err != nil {
		l.Close()
		return nil, fmt.Errorf("admin socket: %w", err)
	}
	return l, nil
}

// NewServer returns a gRPC server with all services of the admin API. See limits.Server for its interceptors.
func NewServer(admin chanceryv1.AdminServer, options ...grpc.ServerOption) *limits.Server {
	g := limits.NewServer(limits.Config{
		Method: func(string) limits.Method { return limits.Method{Message: maxRequest} }, Budget: 8 * maxRequest,
	}, options...)
	register(confining{g}, admin)
	return g
}

// register registers the Admin service, and each further service that admin offers through an optional interface.
func register(g grpc.ServiceRegistrar, admin chanceryv1.AdminServer) {
	chanceryv1.RegisterAdminServer(g, admin)
	if sealing, ok := admin.(chanceryv1.SealingServer); ok {
		chanceryv1.RegisterSealingServer(g, sealing)
	}
	if more, ok := admin.(interface{ Register(grpc.ServiceRegistrar) }); ok {
		more.Register(g)
	}
}

// Serve serves the admin API on the socket until ctx is canceled. The options are those of a Guard.
func Serve(ctx context.Context, l net.Listener, admin chanceryv1.AdminServer, options ...grpc.ServerOption) error {
	g := NewServer(admin, append(slices.Clip(options), grpc.Creds(socket.Credentials{}))...)
	reflection.Register(g)
	stop := context.AfterFunc(ctx, g.Stop)
	defer stop()
	if err := g.Serve(l); err != nil {
		return fmt.Errorf("serving admin socket %s: %w", l.Addr(), err)
	}
	return nil
}

// ActorOf returns the name of the caller that the Guard admitted. Without a guard, it admits only root and the
// server's user on the socket.
func ActorOf(ctx context.Context) (string, error) {
	if caller, ok := CallerOf(ctx); ok {
		return caller.Name, nil
	}
	caller, refusal := SocketCaller(ctx)
	if refusal != nil {
		return "", status.Error(codes.PermissionDenied, refusal.Message)
	}
	return caller.Name, nil
}

// maxRequest bounds a request; a trust domain's bundle is at most 1 MiB.
const maxRequest = 1<<20 + 64<<10
