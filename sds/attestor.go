package sds

import (
	"context"
	"errors"
	"log/slog"

	"github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds/socket"
)

// attestor identifies the caller of each call, and counts and logs the refusals.
type attestor struct {
	identify Attest
	unpinned *UnpinnedWriters // learns of each attested call
	metrics  *Metrics
	logger   *slog.Logger
}

// attestedKey is the context key of an attested value.
type attestedKey struct{}

// attested is the result of attestFirst.
type attested struct {
	peer   socket.Peer
	source Source
}

// attest identifies the caller and returns the source of its views. It reuses the result of attestFirst or OnBehalf. An
// error is a gRPC status that tells the caller only the reason code.
func (a *attestor) attest(ctx context.Context) (socket.Peer, Source, error) {
	if known, ok := ctx.Value(attestedKey{}).(attested); ok {
		return known.peer, known.source, nil
	}
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return socket.Peer{}, nil, status.Error(codes.Internal, "connection has no peer credentials")
	}
	source, err := a.identify(ctx, p)
	switch {
	case err == nil:
		socket.Attested(ctx)
		a.unpinned.add(ctx, source)
		return p, source, nil
	case ctx.Err() != nil: // the caller has disconnected
		return socket.Peer{}, nil, status.FromContextError(ctx.Err()).Err()
	}
	r := &Refused{Reason: "not_attested"}
	errors.As(err, &r)
	limits.Logger(a.logger, p.Caller()).Warn("caller refused", "uid", p.UID, "gid", p.GID, "pid", p.PID,
		"reason", r.Reason, "error", err.Error())
	denial := a.metrics.denied(r.Reason)
	if p.Volume { // the driver puts the details into the pod's Events
		denial = status.Error(codes.PermissionDenied, err.Error())
	}
	if r.Temporary {
		denial = status.Error(codes.Unavailable, status.Convert(denial).Message())
	}
	return socket.Peer{}, nil, denial
}

// attestFirst attests the caller of a unary method before its request is read. The handlers of streams do so
// themselves.
func (a *attestor) attestFirst(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler,
) (any, error) {
	if first, ok := info.Server.(interface{ AttestFirst(context.Context) error }); ok { // a service of Config.Also
		if err := first.AttestFirst(ctx); err != nil {
			return nil, err
		}
	} else if info.FullMethod == secretv3.SecretDiscoveryService_FetchSecrets_FullMethodName || isJWTCall(info.FullMethod) {
		p, source, err := a.attest(ctx)
		if err != nil {
			return nil, err
		}
		ctx = context.WithValue(ctx, attestedKey{}, attested{p, source})
	}
	return next(ctx, request)
}
