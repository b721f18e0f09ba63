package inbound

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// proxyStream is the stream of a proxy that may have stopped reading.
type proxyStream struct {
	grpc.ServerStream
	ctx   context.Context
	stuck bool
}

func (s proxyStream) Context() context.Context { return s.ctx }

func (s proxyStream) Send(*pb.Server) error {
	if s.stuck {
		<-s.ctx.Done()
	}
	return s.ctx.Err()
}

func TestRevocationEndsAWatchWithinFiveSeconds(t *testing.T) {
	for _, state := range []string{"idle", "not reading", "waiting for policies"} {
		synctest.Test(t, func(t *testing.T) {
			s, load := newService(t)
			if state != "waiting for policies" {
				load()
			}
			var revoked atomic.Bool
			s.Recheck = func(context.Context) func() error {
				return func() error {
					if revoked.Load() {
						return status.Error(codes.PermissionDenied, "revoked")
					}
					return nil
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			go func() {
				defer cancel() // as gRPC does
				ended <- s.WatchPort(&pb.PortSpec{Workload: "default:web-0", Port: 8080},
					proxyStream{ctx: ctx, stuck: state == "not reading"})
			}()
			if time.Sleep(time.Hour + time.Millisecond); len(ended) > 0 {
				t.Fatalf("%s: the watch ended with %v", state, <-ended)
			}
			revoked.Store(true)
			if time.Sleep(5 * time.Second); len(ended) == 0 || status.Code(<-ended) != codes.PermissionDenied ||
				s.Watches() != 0 {
				t.Errorf("%s: the watch goes on", state)
			}
		})
	}
}
