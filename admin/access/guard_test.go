package access

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/sds/socket"
)

// byHeader vouches for callers by their metadata.
type byHeader struct{}

func (byHeader) Authenticate(_ context.Context, p Peer) (Caller, error) {
	switch name := strings.Join(p.Metadata.Get("name"), ""); name {
	case "":
		return Caller{}, ErrNoCredential
	case "later":
		return Caller{}, status.Error(codes.Unavailable, "try again")
	default:
		return Caller{Name: name, Role: roles.Admin}, nil
	}
}

// newGuard returns a guard, and a function that closes and reads its audit log.
func newGuard(t *testing.T) (*Guard, func() string) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	log, err := audit.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { log.Close() })
	g := NewGuard(GuardConfig{
		Authenticators: []Authenticator{byHeader{}}, Log: log, Logger: slog.New(slog.DiscardHandler),
		Metrics: prometheus.NewRegistry(),
	})
	return g, func() string {
		log.Close()
		data, _ := os.ReadFile(path)
		return string(data)
	}
}

func overTLS(name string) context.Context {
	ctx := peer.NewContext(context.Background(), &peer.Peer{AuthInfo: credentials.TLSInfo{}})
	return metadata.NewIncomingContext(ctx, metadata.Pairs("name", name))
}

func TestGuard(t *testing.T) {
	g, records := newGuard(t)
	const revoke = "/chancery.v1.Admin/Revoke"
	stranger := peer.NewContext(t.Context(), &peer.Peer{AuthInfo: socket.Info{Peer: socket.Peer{UID: 54321}}})
	for _, c := range []struct {
		ctx    context.Context
		method string
		want   codes.Code
	}{
		{overTLS("alice"), revoke, codes.OK},
		{overTLS("panics"), revoke, codes.Internal},
		{overTLS("alice"), "/chancery.v1.Admin/Unlisted", codes.PermissionDenied},
		{overTLS("alice"), "/other.Admin/Revoke", codes.PermissionDenied},
		{overTLS(""), revoke, codes.Unauthenticated},
		{overTLS("later"), revoke, codes.Unavailable},
		{stranger, revoke, codes.PermissionDenied},
	} {
		handle := func(ctx context.Context) error {
			if caller, _ := CallerOf(ctx); caller.Name != "alice" {
				panic("a bug")
			}
			return nil
		}
		_, unary := g.unary(c.ctx, nil, &grpc.UnaryServerInfo{FullMethod: c.method},
			func(ctx context.Context, _ any) (any, error) { return nil, handle(ctx) })
		stream := g.stream(nil, admittedStream{ctx: c.ctx}, &grpc.StreamServerInfo{FullMethod: c.method},
			func(_ any, s grpc.ServerStream) error { return handle(s.Context()) })
		if status.Code(unary) != c.want || status.Code(stream) != c.want {
			t.Errorf("%s: got %v and %v, want %s", c.method, unary, stream, c.want)
		}
	}
	log := records()
	for _, reason := range []string{ReasonUnknownRPC, ReasonNoCredential, ReasonCredential, ReasonUnixUser} {
		if !strings.Contains(log, reason) {
			t.Errorf("the audit log lacks %s:\n%s", reason, log)
		}
	}
}

func TestRefusalRecordsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, records := newGuard(t)
		for range 1000 {
			g.admit(overTLS(""), "/chancery.v1.Admin/Revoke", false)
		}
		g.admit(overTLS("alice"), "/chancery.v1.Admin/Unlisted", false)
		<-time.After(refusalWindow + time.Second)
		log := records()
		if strings.Count(log, ReasonNoCredential) != refusalsPerWindow+1 || !strings.Contains(log, "940 more") ||
			!strings.Contains(log, ReasonUnknownRPC) {
			t.Errorf("the audit log is:\n%s", log)
		}
	})
}
