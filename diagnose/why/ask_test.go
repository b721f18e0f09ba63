package why

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
)

// replica is one of the live replicas a and b. It gives its answers in turn, and repeats the last.
type replica struct {
	adminv1.UnimplementedOperatorServer
	adminv1.UnimplementedInspectionServer
	answers []*answer
	calls   atomic.Int32
}

func (r *replica) DescribeServer(context.Context, *adminv1.DescribeServerRequest) (*adminv1.ServerDescription, error) {
	d := &adminv1.ServerDescription{
		Replica: "b", Release: "devel",
		Replicas: []*adminv1.ListedReplica{{Name: "a"}, {Name: "b"}, {Name: "dead", Dead: true}},
	}
	if len(r.answers) > 0 {
		d.Replica = r.answers[0].Replica
	}
	return d, nil
}

func (r *replica) InspectWorkload(context.Context, *adminv1.InspectWorkloadRequest) (*answer, error) {
	return r.answers[min(int(r.calls.Add(1)), len(r.answers))-1], nil
}

// serve starts a replica. Without answers it lacks the Inspection service.
func serve(t *testing.T, answers ...*answer) client.Target {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	r := &replica{answers: answers}
	if adminv1.RegisterOperatorServer(g, r); len(answers) > 0 {
		adminv1.RegisterInspectionServer(g, r)
	}
	go g.Serve(l)
	t.Cleanup(g.Stop)
	return client.Target{Name: "server", Dial: func(context.Context) (*client.Conn, error) {
		return client.NewConn("server", l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	}}
}

func TestRunAsksEveryReplica(t *testing.T) {
	s := healthy()
	a := s.answer
	b := s.replica()
	lagging := proto.CloneOf(a)
	lagging.Agents[0].UpdatePending = true
	down := client.Target{Dial: func(context.Context) (*client.Conn, error) { return nil, errors.New("refused") }}
	type targets = []client.Target
	for name, c := range map[string]struct {
		targets targets
		want    string
	}{
		"both":              {targets{serve(t, b), serve(t, a)}, "proxy agree"},
		"update on its way": {targets{serve(t, b), serve(t, lagging, a)}, "proxy agree"},
		"one, twice":        {targets{serve(t, a), serve(t, a)}, "replica b was not asked."},
		"one is down":       {targets{serve(t, a), down}, "replica b could not be asked: refused"},
		"one lacks the RPC": {targets{serve(t), serve(t, a)}, "too old for this command"},
		"all are down":      {targets{down, down}, "error: refused"},
	} {
		client.Register("replicas", func(context.Context, string) (targets, error) { return c.targets, nil })
		var report Report
		all, err := client.DialReplicas(t.Context(), "replicas://all")
		if err == nil {
			report, err = (&Inspector{Replicas: all}).Run(t.Context(), s.Request)
			all.Close()
		}
		if err != nil {
			report.Summary = "error: " + err.Error()
		}
		if !strings.Contains(report.Summary, c.want) {
			t.Errorf("%s: got %q; want %q", name, report.Summary, c.want)
		}
	}
}
