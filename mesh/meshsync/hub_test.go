package meshsync

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/meshtable"
	"github.com/chancery-project/chancery/sync/hub"
)

// link is the transport of one Sync stream, which the test drives as its agent.
type link struct {
	grpc.ServerStream
	t        *testing.T
	ctx      context.Context
	requests chan *chanceryv1.SyncRequest
	updates  chan *chanceryv1.SyncUpdate
	ended    chan error // receives the result of Serve
}

// connect opens a stream to a hub.
func connect(t *testing.T, h *hub.Hub, c *hub.Caller) *link {
	l := &link{
		t: t, ctx: t.Context(), requests: make(chan *chanceryv1.SyncRequest),
		updates: make(chan *chanceryv1.SyncUpdate, 10), ended: make(chan error, 1),
	}
	go func() { l.ended <- h.Serve(c, l) }()
	return l
}

func (l *link) Context() context.Context { return l.ctx }

func (l *link) RecvMsg(m any) error {
	select {
	case r, open := <-l.requests:
		if !open {
			return io.EOF
		}
		proto.Merge(m.(proto.Message), r)
		return nil
	case <-l.ctx.Done():
		return l.ctx.Err()
	}
}

func (l *link) SendMsg(m any) error {
	u, err := decode(m)
	l.updates <- u
	return err
}

// send sends a request of a development build.
func (l *link) send(m *chanceryv1.SyncRequest) {
	m = proto.CloneOf(m)
	m.Release = "devel"
	l.requests <- m
}

// decode returns the update that a hub has passed to SendMsg.
func decode(m any) (*chanceryv1.SyncUpdate, error) {
	u := new(chanceryv1.SyncUpdate)
	parts, err := hub.NewCodec().Marshal(m)
	if err != nil {
		return u, err
	}
	return u, proto.Unmarshal(parts.Materialize(), u)
}

func newHub(t *testing.T, c hub.Config, x *Extension) *hub.Hub {
	c.Extensions = []hub.Extension{x}
	h := hub.New(c)
	t.Cleanup(h.Close)
	return h
}

func publish(t *testing.T, h *hub.Hub, crl string) {
	t.Helper()
	if err := h.Publish(&chanceryv1.SyncUpdate{Crls: [][]byte{[]byte(crl)}}); err != nil {
		t.Fatal(err)
	}
}

// testMachine is a machine whose registrations the test sets.
type testMachine struct {
	list    atomic.Pointer[chanceryv1.MachineRegistrations]
	changed notify.Signal
}

func (m *testMachine) Registrations() (*chanceryv1.MachineRegistrations, <-chan struct{}) {
	changed := m.changed.Next()
	return m.list.Load(), changed
}

type emptyNode struct{}

func (emptyNode) Pods() (*chanceryv1.NodePods, <-chan struct{}) {
	return &chanceryv1.NodePods{Node: "a"}, nil
}

func TestAnIdleStreamTakesTwoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHub(t, hub.Config{}, New(Config{Mesh: new(meshtable.Table)}))
		publish(t, h, "0")
		const streams = 1000
		before := runtime.NumGoroutine()
		for i := range streams {
			connect(t, h, &hub.Caller{ID: fmt.Sprint(i), Node: emptyNode{}}).send(
				&chanceryv1.SyncRequest{Node: true, Mesh: true, MeshInterest: new(chanceryv1.MeshInterest)})
		}
		synctest.Wait()
		if each := (runtime.NumGoroutine() - before + streams/2) / streams; each != 2 {
			t.Errorf("a node agent's stream takes %d goroutines; want one that sends and one that receives", each)
		}
	})
}
