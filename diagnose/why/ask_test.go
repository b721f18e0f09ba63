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
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// replica is one of the live replicas a and b. It gives its answers in turn, and repeats the last.
type replica struct {
	chanceryv1.UnimplementedAdminServer
	adminv1.UnimplementedInspectionServer
	answers []*answer
	calls   atomic.Int32
}

func (*replica) ListReplicas(
	context.Context, *chanceryv1.ListReplicasRequest,
) (*chanceryv1.ListReplicasResponse, error) {
	all := []*chanceryv1.Replica{{Name: "a"}, {Name: "b"}, {Name: "dead", DeclaredDead: at(0)}}
	return &chanceryv1.ListReplicasResponse{Replicas: all}, nil
}

func (r *replica) InspectWorkload(context.Context, *adminv1.InspectWorkloadRequest) (*answer, error) {
	return r.answers[min(int(r.calls.Add(1)), len(r.answers))-1], nil
}

// serve starts a replica. Without answers it lacks the Inspection service.
func serve(t *testing.T, answers ...*answer) *client.Conn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	r := &replica{answers: answers}
	if chanceryv1.RegisterAdminServer(g, r); len(answers) > 0 {
		adminv1.RegisterInspectionServer(g, r)
	}
	go g.Serve(l)
	t.Cleanup(g.Stop)
	conn, err := client.NewConn("server", l.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestRunAsksEveryReplica(t *testing.T) {
	s := healthy()
	a := s.answer
	b := s.replica()
	lagging := proto.CloneOf(a)
	lagging.Agents[0].UpdatePending = true
	type conns = []*client.Conn
	for name, c := range map[string]struct {
		conns   conns
		dialErr error
		want    string
	}{
		"both":              {conns{serve(t, b), serve(t, a)}, nil, "proxy agree"},
		"update on its way": {conns{serve(t, b), serve(t, lagging, a)}, nil, "proxy agree"},
		"one, twice":        {conns{serve(t, a), serve(t, a)}, nil, "replica b was not asked."},
		"one is down":       {conns{serve(t, a)}, errors.New("refused"), "replica b could not be asked: refused"},
		"one lacks the RPC": {conns{serve(t), serve(t, a)}, nil, "too old for this command"},
		"all are down":      {nil, errors.New("refused"), "error: refused"},
	} {
		report, err := (&Inspector{Address: "tls://servers", Conns: c.conns, DialErr: c.dialErr}).Run(t.Context(), s.Request)
		if err != nil {
			report.Summary = "error: " + err.Error()
		}
		if !strings.Contains(report.Summary, c.want) {
			t.Errorf("%s: got %q; want %q", name, report.Summary, c.want)
		}
	}
}
