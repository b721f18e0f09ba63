package hub

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// queried connects an agent.
func queried(t *testing.T) (Agent, chanceryv1.Issuance_SyncClient) {
	h, dial := start(t)
	publish(t, h, crl("a"))
	stream := dial("agent")
	recv(t, stream)
	send(t, stream, new(chanceryv1.SyncRequest))
	until(t, "the agent is listed", func() bool { return len(h.Agents()) == 1 })
	return h.Agents()[0], stream
}

func TestQueries(t *testing.T) {
	a, stream := queried(t)
	results := make(chan error, 1)
	ask := func(ctx context.Context) uint64 {
		go func() {
			report, err := a.Query(ctx, "uid")
			if err == nil && string(report) != "mine" {
				err = errors.New("got " + string(report))
			}
			results <- err
		}()
		u := recv(t, stream)
		if q := u.GetQueries(); len(q) != 1 || q[0].GetPodUid() != "uid" || u.GetVersion() != 0 {
			t.Fatal(u)
		}
		return u.GetQueries()[0].GetId()
	}
	answer := func(id uint64, report []byte) {
		one := &chanceryv1.AgentAnswer{Id: id, Report: report}
		send(t, stream, &chanceryv1.SyncRequest{Answers: []*chanceryv1.AgentAnswer{one, one}})
	}

	var late uint64
	for range syncwire.MaxQueries + 1 { // an abandoned query frees its slot
		ctx, cancel := context.WithCancel(t.Context())
		late = ask(ctx)
		if cancel(); !errors.Is(<-results, context.Canceled) {
			t.Error("the query was not canceled")
		}
	}
	id := ask(t.Context())
	answer(late, []byte("late"))
	if answer(id, []byte("mine")); <-results != nil {
		t.Error("the query did not get its own answer")
	}

	answer(ask(t.Context()), make([]byte, syncwire.MaxAnswerBytes+1))
	if _, err := stream.Recv(); status.Code(err) != codes.InvalidArgument {
		t.Errorf("an oversized answer: %v", err)
	}
	if err := <-results; !errors.Is(err, errDisconnected) {
		t.Errorf("a query of a closed stream: %v", err)
	}
}
