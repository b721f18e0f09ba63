package access

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// An open stream's caller is authenticated again at this interval, and must pass within the timeout. With the 2 s for
// which a Kubernetes role is cached, a stream ends within 5 s of its caller losing access.
const (
	recheckInterval = 500 * time.Millisecond
	recheckTimeout  = 2 * time.Second
)

// stream admits a streaming call, and ends it when its caller loses access. It runs the handler on another goroutine,
// because only returning from here ends a stream whose handler is blocked on a client that neither sends nor reads.
func (g *Guard) stream(
	service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) (err error) {
	defer g.recovered(info.FullMethod, &err)
	ctx, err := g.admit(stream.Context(), info.FullMethod, false)
	if err != nil {
		return err
	}
	first, _ := CallerOf(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() { cancel(err) }()
	recheck := func() error {
		limited, stop := context.WithTimeout(stream.Context(), recheckTimeout)
		defer stop()
		admitted, err := g.admit(limited, info.FullMethod, false)
		if err != nil {
			return err
		}
		// A lower role ends the stream even if it suffices for the RPC: a relayed call may be running at another
		// replica with the first role.
		if current, _ := CallerOf(admitted); current.Role < first.Role {
			return status.Errorf(codes.PermissionDenied, "%s has lost the role %s", current.Name, first.Role)
		}
		return nil
	}
	done := make(chan error, 1)
	go func() {
		var err error
		defer func() { done <- err }()
		defer g.recovered(info.FullMethod, &err)
		var request any
		err = g.perform(ctx, info.FullMethod, &request, func(ctx context.Context) error {
			return handle(service, admittedStream{stream, ctx, recheck, &request})
		})
	}()
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		case <-tick.C:
			if err := recheck(); err != nil {
				return err
			}
		}
	}
}

// admittedStream is a stream whose context is canceled when its caller loses access.
type admittedStream struct {
	grpc.ServerStream
	ctx     context.Context
	recheck func() error
	request *any // receives the first request, for the audit log
}

func (s admittedStream) Context() context.Context { return s.ctx }

// RecvMsg checks the caller again, because a caller could hold back its request until after it has lost access.
func (s admittedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if *s.request == nil {
		*s.request = m
	}
	return s.recheck()
}

func (s admittedStream) SendMsg(m any) error {
	if s.ctx.Err() != nil {
		return status.FromContextError(s.ctx.Err()).Err()
	}
	return s.ServerStream.SendMsg(m)
}
