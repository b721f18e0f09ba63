package revoke

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// replica is a server with one client that holds a revoked certificate.
type replica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
	name, restart string
}

func (r replica) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{
		Replica: r.name, Release: "devel", Replicas: []*adminv1.ListedReplica{{Name: "a"}, {Name: "b"}, {Name: "c"}},
	}, nil
}

func (r replica) Revoke(context.Context, *chanceryv1.RevokeRequest) (*chanceryv1.RevokeResponse, error) {
	return &chanceryv1.RevokeResponse{Count: 2, Warnings: []string{"after revoking, " + r.restart}}, nil
}

func (replica) ListRevocations(context.Context, *chanceryv1.ListRevocationsRequest) (*chanceryv1.ListRevocationsResponse, error) {
	return new(chanceryv1.ListRevocationsResponse), nil
}

func (replica) Restore(context.Context, *chanceryv1.RestoreRequest) (*chanceryv1.RestoreResponse, error) {
	return new(chanceryv1.RestoreResponse), nil
}

func (r replica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	return &chanceryv1.GetStatusResponse{Problems: []*chanceryv1.GetStatusResponse_Problem{
		{Id: "revocation.restart", Subject: "clients", Text: "still hold revoked certificates: " + r.restart},
	}}, nil
}

func TestEveryReplicaIsAskedWhatToRestart(t *testing.T) {
	var targets []client.Target
	for _, name := range []string{"a", "b"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g := grpc.NewServer()
		chanceryv1.RegisterAdminServer(g, replica{restart: "restart ztunnel-" + name})
		adminv1.RegisterOperatorServer(g, replica{name: name})
		go g.Serve(l)
		t.Cleanup(g.Stop)
		targets = append(targets, client.Target{Name: name, Dial: func(context.Context) (*client.Conn, error) {
			return client.NewConn(name, l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		}})
	}
	targets = append(targets, client.Target{Name: "c", Dial: func(context.Context) (*client.Conn, error) {
		return nil, errors.New("c is down")
	}})
	var lookups atomic.Int32
	client.Register("replicas", func(context.Context, string) ([]client.Target, error) {
		if lookups.Add(1) == 1 { // the replica that revokes is not always the first one afterwards
			return []client.Target{targets[1], targets[0], targets[2]}, nil
		}
		return targets, nil
	})
	for _, arg := range []string{"--node=n1", "spiffe://example.org/web"} {
		cmd := RestoreCommand()
		out := new(strings.Builder)
		if arg == "--node=n1" {
			cmd = Command()
		}
		cmd.SetArgs([]string{arg, "--admin=replicas://all"})
		cmd.SetOut(out)
		if err := cmd.ExecuteContext(t.Context()); (err != nil) != (cmd.Name() == "revoke") { // c's agents are unconfirmed
			t.Fatalf("%s: %v", cmd.Name(), err)
		}
		for _, want := range []string{"restart ztunnel-a", "restart ztunnel-b", "the clients of replica c"} {
			if strings.Count(out.String(), want) != 1 {
				t.Errorf("%s should print %q once:\n%s", cmd.Name(), want, out)
			}
		}
	}
}
