package client

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// describing is a server that only describes itself.
type describing struct {
	adminv1.UnimplementedOperatorServer
	description *adminv1.ServerDescription
	calls       atomic.Int32
}

func (d *describing) DescribeServer(
	context.Context, *adminv1.DescribeServerRequest,
) (*adminv1.ServerDescription, error) {
	d.calls.Add(1)
	return d.description, nil
}

// addressOf starts the servers, and returns an address that reaches all of them.
func addressOf(t *testing.T, servers ...*describing) string {
	var targets []Target
	for _, d := range servers {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g := grpc.NewServer()
		adminv1.RegisterOperatorServer(g, d)
		go g.Serve(l)
		t.Cleanup(g.Stop)
		name := "pod-" + d.description.GetReplica()
		targets = append(targets, Target{Name: name, Dial: func(context.Context) (*Conn, error) {
			return NewConn(name, l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		}})
	}
	Register("test", func(context.Context, string) ([]Target, error) { return targets, nil })
	return "test://all"
}

func TestOnlyAServerThatIsTooOldIsRefused(t *testing.T) {
	tooOld := syncwire.TooOld{Role: "server"}
	for name, c := range map[string]struct {
		description *adminv1.ServerDescription
		want        error
	}{
		"release":       {&adminv1.ServerDescription{Release: "0.9.0"}, nil},
		"numbered":      {&adminv1.ServerDescription{Protocol: syncwire.Protocol}, nil},
		"0.8.0":         {&adminv1.ServerDescription{Release: "0.8.0"}, tooOld},
		"a low number":  {&adminv1.ServerDescription{Scoped: true, Protocol: syncwire.OldestProtocol - 1}, tooOld},
		"untagged":      {&adminv1.ServerDescription{Release: "devel"}, nil},
		"scoped caller": {&adminv1.ServerDescription{Scoped: true}, nil},
		"no release":    {&adminv1.ServerDescription{Replica: "a"}, tooOld},
	} {
		server := &describing{description: c.description}
		address := addressOf(t, server)
		called := false
		err := WithConn(t.Context(), address, time.Minute, func(context.Context, *grpc.ClientConn) error {
			called = true
			return nil
		})
		if !errors.Is(err, c.want) || called != (c.want == nil) {
			t.Errorf("%s: one server: got %v, and the call ran: %t", name, err, called)
		}
		all, err := DialReplicas(t.Context(), address)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: all replicas: got %v", name, err)
		}
		if err == nil {
			all.Close()
		}
		if n := server.calls.Load(); n != 2 {
			t.Errorf("%s: two connections made %d calls", name, n)
		}
	}
}

func TestARefusedServerIsNamedBesideTheOthers(t *testing.T) {
	conns, err := DialAll(t.Context(), addressOf(t,
		&describing{description: &adminv1.ServerDescription{Replica: "a"}},
		&describing{description: &adminv1.ServerDescription{Replica: "b", Release: "devel"}}), nil)
	if len(conns) != 1 || conns[0].Name != "pod-b" {
		t.Fatalf("got %d connections and %v", len(conns), err)
	}
	defer conns[0].Close()
	if !errors.Is(err, syncwire.TooOld{Role: "server"}) || !strings.HasPrefix(err.Error(), "pod-a: ") {
		t.Errorf("got %v", err)
	}
}
