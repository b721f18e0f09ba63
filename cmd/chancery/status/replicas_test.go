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

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/jwtv1"
	"github.com/chancery-project/chancery/internal/api/operatorv1"
	"github.com/chancery-project/chancery/internal/api/spirev1"
	"github.com/chancery-project/chancery/internal/health"
)

// fakeReplica reports only the problems that it is given.
type fakeReplica struct {
	chanceryv1.UnimplementedAdminServer
	operatorv1.UnimplementedOperatorServer
	jwtv1.UnimplementedJWTKeysServer
	spirev1.UnimplementedSPIREServer
	name, release string
	problems      []*health.Result
}

func (r *fakeReplica) DescribeServer(
	context.Context, *operatorv1.DescribeServerRequest,
) (*operatorv1.ServerDescription, error) {
	return &operatorv1.ServerDescription{Replica: r.name, Release: r.release}, nil
}

func (r *fakeReplica) GetStatus(context.Context, *chanceryv1.GetStatusRequest) (*chanceryv1.GetStatusResponse, error) {
	now := timestamppb.Now()
	return &chanceryv1.GetStatusResponse{
		Time: now, Release: r.release, Problems: r.problems,
		Store: &chanceryv1.GetStatusResponse_Store{Replica: r.name, Confirmed: now},
	}, nil
}

func (*fakeReplica) ListJWTKeys(context.Context, *jwtv1.ListJWTKeysRequest) (*jwtv1.JWTKeyList, error) {
	return new(jwtv1.JWTKeyList), nil
}

func (*fakeReplica) GetFollowed(context.Context, *spirev1.GetFollowedRequest) (*spirev1.FollowedStatus, error) {
	return new(spirev1.FollowedStatus), nil
}

// statusOf runs the command against the replicas, and returns its exit code and all its output.
func statusOf(t *testing.T, replicas ...*fakeReplica) (code int, output string) {
	var targets []adminclient.Target
	for _, r := range replicas {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		g := grpc.NewServer()
		chanceryv1.RegisterAdminServer(g, r)
		operatorv1.RegisterOperatorServer(g, r)
		jwtv1.RegisterJWTKeysServer(g, r)
		spirev1.RegisterSPIREServer(g, r)
		go g.Serve(l)
		t.Cleanup(g.Stop)
		targets = append(targets, adminclient.Target{Name: r.name, Dial: func(context.Context) (*adminclient.Conn, error) {
			return adminclient.NewConn(r.name, l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		}})
	}
	adminclient.Register("replicas", func(context.Context, string) ([]adminclient.Target, error) { return targets, nil })
	var out strings.Builder
	err := run(t.Context(), "replicas://all", "", "json", false, &out)
	if exit, ok := errors.AsType[*cli.ExitError](err); ok {
		return exit.Code, out.String()
	} else if err != nil {
		return 1, err.Error()
	}
	return 0, out.String()
}

func TestExitCodeFollowsEveryReplica(t *testing.T) {
	healthy := &fakeReplica{name: "a", release: "devel"}
	reporting := func(p *health.Result) *fakeReplica {
		return &fakeReplica{name: "b", release: "0.8.0", problems: []*health.Result{p}}
	}
	refusing := reporting(&health.Result{Id: "agent.unsupported", Critical: true, Subject: "vm1", Text: "is refused"})
	for name, c := range map[string]struct {
		replicas []*fakeReplica
		code     int
		want     string
	}{
		"healthy":                 {[]*fakeReplica{healthy, {name: "b", release: "0.8.0"}}, 0, `"severity": "ok"`},
		"the first refuses agent": {[]*fakeReplica{refusing, healthy}, 3, "Upgrade the named agents"},
		"another refuses agent":   {[]*fakeReplica{healthy, refusing}, 3, "is refused (reported by b)"},
		"unknown finding": {[]*fakeReplica{healthy, reporting(&health.Result{Id: "other", Text: "waits"})}, 2,
			"findings.md of the server's version"},
		"no release": {[]*fakeReplica{{name: "a"}}, 1, "it reports no release"},
	} {
		if code, output := statusOf(t, c.replicas...); code != c.code || !strings.Contains(output, c.want) {
			t.Errorf("%s: got exit code %d; want %d and %q:\n%s", name, code, c.code, c.want, output)
		}
	}
}
