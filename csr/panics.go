package csr

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// panicGuard keeps the panic of one request from stopping the server.
type panicGuard struct {
	metrics *Metrics
	logger  *slog.Logger
}

// recoverStream turns a panic into an error of the request that caused it.
func (g panicGuard) recoverStream(
	srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) (err error) {
	defer g.recovered(info.FullMethod, &err)
	return handle(srv, stream)
}

// recoverUnary is recoverStream for unary handlers.
func (g panicGuard) recoverUnary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (_ any, err error) {
	defer g.recovered(info.FullMethod, &err)
	return handle(ctx, request)
}

// recovered logs a panic, and sets err to an internal error. It calls recover, so it must be deferred directly.
func (g panicGuard) recovered(method string, err *error) {
	if p := recover(); p != nil {
		g.metrics.panics.Inc()
		g.logger.Error("request handler panicked",
			"method", method, "reason", fmt.Sprint(p), "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error; see the server's log")
	}
}
