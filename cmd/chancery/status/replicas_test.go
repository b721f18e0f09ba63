package status

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// fakeReplica reports only the problems that it is given.
type fakeReplica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedOperatorServer
	adminv1.UnimplementedJWTKeysServer
	adminv1.UnimplementedSPIREServer
	name, release string
	problems      []*chanceryv1.GetStatusResponse_Problem
}

func (r *fakeReplica) DescribeServer(
	context.Context, *adminv1.DescribeServerRequest,
) (*adminv1.ServerDescription, error) {
	return &adminv1.ServerDescription{Replica: r.name, Release: r.release}, nil
}

func (r *fakeReplica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	now := timestamppb.Now()
	return &chanceryv1.GetStatusResponse{
		Time: now, Release: r.release, Problems: r.problems,
		Store: &chanceryv1.GetStatusResponse_Store{Replica: r.name, Confirmed: now},
	}, nil
}

func (*fakeReplica) ListJWTKeys(context.Context, *adminv1.ListJWTKeysRequest) (*adminv1.JWTKeyList, error) {
	return new(adminv1.JWTKeyList), nil
}

func (*fakeReplica) GetFollowed(context.Context, *adminv1.GetFollowedRequest) (*adminv1.FollowedStatus, error) {
	return new(adminv1.FollowedStatus), nil
}

// statusOf runs the command against the replicas, and returns its exit code and all its output.
func statusOf(t *testing.T, replicas ...*fakeReplica) (code int, output string) {
	var targets []client.Target
	for _, r := range replicas {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g := grpc.NewServer()
		chanceryv1.RegisterAdminServer(g, r)
		adminv1.RegisterOperatorServer(g, r)
		adminv1.RegisterJWTKeysServer(g, r)
		adminv1.RegisterSPIREServer(g, r)
		go g.Serve(l)
		t.Cleanup(g.Stop)
		targets = append(targets, client.Target{Name: r.name, Dial: func(context.Context) (*client.Conn, error) {
			return client.NewConn(r.name, l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		}})
	}
	client.Register("replicas", func(context.Context, string) ([]client.Target, error) { return targets, nil })
	var out strings.Builder
	err := run(t.Context(), "replicas://all", "", "json", false, &out, nil)
	if exit, ok := errors.AsType[*cli.ExitError](err); ok {
		return exit.Code, out.String()
	} else if err != nil {
		return 1, err.Error()
	}
	return 0, out.String()
}

func TestExitCodeFollowsEveryReplica(t *testing.T) {
	healthy := &fakeReplica{name: "a", release: "devel"}
	reporting := func(p *chanceryv1.GetStatusResponse_Problem) *fakeReplica {
		return &fakeReplica{name: "b", release: "0.9.0", problems: []*chanceryv1.GetStatusResponse_Problem{p}}
	}
	refusing := reporting(&chanceryv1.GetStatusResponse_Problem{Id: "agent.unsupported", Critical: true, Subject: "vm1", Text: "is refused"})
	for name, c := range map[string]struct {
		replicas []*fakeReplica
		code     int
		want     string
	}{
		"healthy":                 {[]*fakeReplica{healthy, {name: "b", release: "0.9.0"}}, 0, `"severity": "ok"`},
		"the first refuses agent": {[]*fakeReplica{refusing, healthy}, 3, "Upgrade the named agents"},
		"another refuses agent":   {[]*fakeReplica{healthy, refusing}, 3, "is refused (reported by b)"},
		"unknown finding": {[]*fakeReplica{healthy, reporting(&chanceryv1.GetStatusResponse_Problem{Id: "other", Text: "waits"})}, 2,
			"findings.md of the server's version"},
		"no release": {[]*fakeReplica{{name: "a"}}, 1, "upgrade the server to 0.9.0"},
	} {
		if code, output := statusOf(t, c.replicas...); code != c.code || !strings.Contains(output, c.want) {
			t.Errorf("%s: got exit code %d; want %d and %q:\n%s", name, code, c.code, c.want, output)
		}
	}
}
