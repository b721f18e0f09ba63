package access

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/roles"
)

const searchLog = "/chancery.v1.Operator/SearchLog"

type authenticatorFunc func(context.Context) (Caller, error)

func (f authenticatorFunc) Authenticate(ctx context.Context, _ Peer) (Caller, error) { return f(ctx) }

var victor = Caller{Name: "victor", Role: roles.Viewer}

// stalled is the stream of a client that sends and reads nothing until resumed is closed.
type stalled struct {
	grpc.ServerStream
	resumed chan struct{}
}

func (stalled) Context() context.Context { return overTLS("") }
func (s stalled) RecvMsg(any) error      { <-s.resumed; return nil }
func (s stalled) SendMsg(any) error      { <-s.resumed; return nil }

func TestOpenStreamsEndWithTheirCallersAccess(t *testing.T) {
	for name, c := range map[string]struct {
		later authenticatorFunc
		want  codes.Code
	}{
		"revoked": {func(context.Context) (Caller, error) { return Caller{}, &Refusal{Reason: "revoked"} },
			codes.Unauthenticated},
		"role removed": {func(context.Context) (Caller, error) { return Caller{Name: "victor"}, nil },
			codes.PermissionDenied},
		"the check hangs": {func(ctx context.Context) (Caller, error) {
			<-ctx.Done()
			return Caller{}, &Refusal{Reason: "unavailable", Temporary: true}
		}, codes.Unavailable},
	} {
		for _, blocked := range []func(grpc.ServerStream, any) error{grpc.ServerStream.RecvMsg, grpc.ServerStream.SendMsg} {
			synctest.Test(t, func(t *testing.T) {
				g, _ := newGuard(t)
				var lost atomic.Bool
				g.authenticators = []Authenticator{authenticatorFunc(func(ctx context.Context) (Caller, error) {
					if lost.Load() {
						return c.later(ctx)
					}
					return victor, nil
				})}
				client := stalled{resumed: make(chan struct{})}
				handled := make(chan error, 1)
				start := time.Now()
				time.AfterFunc(time.Hour, func() { lost.Store(true) })
				err := g.stream(nil, client, &grpc.StreamServerInfo{FullMethod: searchLog},
					func(_ any, s grpc.ServerStream) error {
						err := blocked(s, nil)
						if err == nil {
							err = s.SendMsg(nil)
						}
						handled <- err
						return err
					})
				// A role may come from a cache that is 2 s old.
				if after := time.Since(start) - time.Hour; status.Code(err) != c.want || after < 0 || after > 3*time.Second {
					t.Errorf("%s: the stream ended after %s with %v", name, after, err)
				}
				if close(client.resumed); <-handled == nil {
					t.Errorf("%s: the handler could still send", name)
				}
			})
		}
	}
}

func TestViewerRecordsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, records := newGuard(t)
		actorOf := func(ctx context.Context) (string, error) { c, _ := CallerOf(ctx); return c.Name, nil }
		for _, caller := range []Caller{victor, {Name: "vera", Role: roles.Viewer}, {Name: "alice", Role: roles.Admin}} {
			g.authenticators = []Authenticator{authenticatorFunc(func(context.Context) (Caller, error) { return caller, nil })}
			ctx, err := g.admit(overTLS(""), searchLog, false)
			for i := 0; i < readsPerWindow+5 && err == nil; i++ {
				err = Audited(ctx, actorOf, g.refusals.log, "read")
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(readWindow + time.Second)
		log := records()
		for actor, want := range map[string]int{"victor": 1, "vera": 1, "alice": 5} {
			if n := strings.Count(log, actor); n != readsPerWindow+want || strings.Count(log, "5 more reads") != 2 {
				t.Errorf("%s has %d records", actor, n)
			}
		}
	})
}
