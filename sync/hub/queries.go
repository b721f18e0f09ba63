package hub

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// Errors of Agent.Query.
var (
	errDisconnected = errors.New("it disconnected before it answered")
	errQueriesBusy  = errors.New("it is busy with other queries")
)

// queriesType is the resource type for queries. Asking one agent on demand costs the rest of the fleet nothing.
type queriesType struct{}

func (queriesType) check(m *chanceryv1.SyncRequest) error {
	if n := len(m.GetAnswers()); n > syncwire.MaxQueries {
		return status.Errorf(codes.InvalidArgument, "%d answers sent; the limit is %d", n, syncwire.MaxQueries)
	}
	for _, a := range m.GetAnswers() {
		if n := len(a.GetReport()); n > syncwire.MaxAnswerBytes {
			return status.Errorf(codes.InvalidArgument, "an answer has %d bytes; the limit is %d",
				n, syncwire.MaxAnswerBytes)
		}
	}
	return nil
}

func (queriesType) open(s *stream, wake func()) Subscriber {
	s.queries.wake = wake
	return &s.queries
}

// queryStream holds the open queries of one stream.
type queryStream struct {
	wake func()

	mu     sync.Mutex // guards the rest
	closed bool
	last   uint64            // the ID of the latest query
	open   map[uint64]*query // the unanswered queries, by ID
}

// query is one question to an agent about a workload.
type query struct {
	podUID string
	sent   bool
	answer chan []byte // closed if the stream closes first
}

// Subscribe delivers the answers in a request to the callers of Query. It ignores answers that nobody waits for.
func (q *queryStream) Subscribe(m *chanceryv1.SyncRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, a := range m.GetAnswers() {
		if x := q.open[a.GetId()]; x != nil {
			x.answer <- a.GetReport()
			delete(q.open, a.GetId())
		}
	}
}

// Parts returns the queries that have not been sent yet.
func (q *queryStream) Parts() mem.BufferSlice {
	q.mu.Lock()
	defer q.mu.Unlock()
	var unsent []*chanceryv1.AgentQuery
	for id, x := range q.open {
		if !x.sent {
			x.sent = true
			unsent = append(unsent, &chanceryv1.AgentQuery{Id: id, PodUid: x.podUID})
		}
	}
	if unsent == nil {
		return nil
	}
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{Queries: unsent})
	if err != nil { // a UID that is not UTF-8; the queries time out
		return nil
	}
	return mem.BufferSlice{mem.SliceBuffer(data)}
}

// PartsForRevoked is Parts, so that an admin can inspect a revoked agent.
func (q *queryStream) PartsForRevoked() mem.BufferSlice { return q.Parts() }

// Close fails all open queries.
func (q *queryStream) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, x := range q.open {
		close(x.answer)
	}
	q.open = nil
	q.closed = true
}

// add registers a query and returns its ID.
func (q *queryStream) add(x *query) (id uint64, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.closed:
		return 0, errDisconnected
	case len(q.open) >= syncwire.MaxQueries:
		return 0, errQueriesBusy
	case q.open == nil:
		q.open = map[uint64]*query{}
	}
	q.last++
	q.open[q.last] = x
	return q.last, nil
}

// Query asks the agent about a workload and returns its report, which is self-reported. podUID is for node agents.
func (a Agent) Query(ctx context.Context, podUID string) ([]byte, error) {
	q := &a.stream.queries
	x := &query{podUID: podUID, answer: make(chan []byte, 1)}
	id, err := q.add(x)
	if err != nil {
		return nil, err
	}
	q.wake()
	select {
	case report, ok := <-x.answer:
		if !ok {
			return nil, errDisconnected
		}
		return report, nil
	case <-ctx.Done():
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.open, id)
		return nil, ctx.Err()
	}
}
