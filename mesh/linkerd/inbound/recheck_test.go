package inbound

import (
	"context"
	"slices"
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
	sent  chan *pb.Server
}

func (s proxyStream) Context() context.Context { return s.ctx }

func (s proxyStream) Send(policy *pb.Server) error {
	if s.stuck {
		<-s.ctx.Done()
	}
	s.sent <- policy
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
					proxyStream{ctx: ctx, stuck: state == "not reading", sent: make(chan *pb.Server, 2)})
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

func TestARevokedIdentityHasItsPortClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, load := newService(t)
		load()
		var refusal atomic.Value
		s.Caller = func(context.Context) (string, string, error) {
			return "default", "web", status.Error(refusal.Load().(codes.Code), "refused")
		}
		// watch returns how many clients each policy admits, while Caller's answer changes from before to after.
		watch := func(before, after codes.Code) (grants []int) {
			refusal.Store(before)
			defer time.AfterFunc(time.Second, func() { refusal.Store(after) }).Stop()
			stream := proxyStream{ctx: t.Context(), sent: make(chan *pb.Server, 2)}
			start := time.Now()
			if err := s.WatchPort(&pb.PortSpec{Workload: "default:web-0", Port: 9090}, stream); status.Code(err) != after {
				t.Errorf("the watch ended with %v, want %v", err, after)
			}
			if after == codes.PermissionDenied && time.Since(start) < recheckInterval {
				t.Error("the proxy may call again at once")
			}
			for synctest.Wait(); len(stream.sent) > 0; {
				grants = append(grants, len((<-stream.sent).Authorizations))
			}
			return grants
		}
		for _, row := range []struct {
			before, after codes.Code
			want          []int
		}{
			{codes.OK, codes.PermissionDenied, []int{1, 0}},
			{codes.PermissionDenied, codes.PermissionDenied, []int{0}},
			{codes.OK, codes.Unauthenticated, []int{1}}, // the proxy comes back with its current certificate
			{codes.Unauthenticated, codes.Unauthenticated, nil},
		} {
			if got := watch(row.before, row.after); !slices.Equal(got, row.want) {
				t.Errorf("from %v to %v: policies with %v authorizations, want %v", row.before, row.after, got, row.want)
			}
		}
	})
}
