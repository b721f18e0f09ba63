package agents

import (
	"fmt"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	// podsInterval is the minimum time between two pod lists for one agent.
	podsInterval = 10 * time.Millisecond
	// podsRecheck is how soon a Node's error is noticed or cleared.
	podsRecheck = 2 * time.Second
)

// Node is the node of a stream's caller.
type Node interface {
	// Pods returns the node's pods, or the reason why the caller does not get them. The channel, which may be nil, is
	// closed when they change. Pods does not block.
	Pods() (*chanceryv1.NodePods, <-chan struct{})
}

// podsType is the resource type for the pods of a node. Each update has the whole list.
//
// It does not use wake, for two reasons. A new pod waits for this list and then for its policies, and resourceInterval
// must delay neither. And the goroutine that sends can wait for the node's changes, which saves one for each stream.
type podsType struct{}

func (podsType) check(*chanceryv1.SyncRequest) error { return nil }

func (podsType) open(s *stream, _ func()) subscriber {
	s.pods.stream, s.pods.timer = s, time.NewTimer(time.Hour)
	s.pods.timer.Stop()
	return &s.pods
}

// podsStream watches the pods of a stream's node.
type podsStream struct {
	stream *stream
	timer  *time.Timer // fires when refresh is due; stopped until the agent subscribes

	subscribed bool // only the goroutine that receives uses it

	// Only the goroutine that sends uses the rest.
	changed <-chan struct{} // refresh is also due when it is closed; may be nil
	last    *chanceryv1.NodePods
	unsent  []byte // last, encoded, until Parts returns it
}

func (p *podsStream) subscribe(m *chanceryv1.SyncRequest) {
	if m.GetNode() && p.stream.node != nil && !p.subscribed {
		p.subscribed = true
		p.timer.Reset(0)
	}
}

// refreshIfDue is for a stream that always has something to send, and so never waits for changed or timer.
func (p *podsStream) refreshIfDue() error {
	select {
	case <-p.changed:
	case <-p.timer.C:
	default:
		return nil
	}
	return p.refresh()
}

// refresh reads the node's pods, encodes them if they have changed, and schedules the next call.
func (p *podsStream) refresh() error {
	s := p.stream
	list, changed := s.node.Pods()
	if s.revoked() { // the agent keeps the pods that it has
		list, changed = &chanceryv1.NodePods{Node: list.GetNode(), Error: "the agent's identity is revoked"}, nil
	}
	if proto.Equal(list, p.last) {
		p.changed = changed
		p.timer.Reset(podsRecheck)
		return nil
	}
	if list.GetError() == "" || len(list.GetPods()) > 0 {
		s.policies.SetPods(list.GetPods()) // before the agent can request their policies
	}
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{Node: list})
	if err != nil {
		return fmt.Errorf("encoding the pods of a node: %w", err)
	}
	p.last, p.unsent, p.changed = list, data, nil
	p.timer.Reset(podsInterval)
	return nil
}

// Parts implements subscriber.
func (p *podsStream) Parts() (parts mem.BufferSlice) {
	if len(p.unsent) > 0 {
		parts, p.unsent = mem.BufferSlice{mem.SliceBuffer(p.unsent)}, nil
	}
	return parts
}

// Close implements subscriber.
func (p *podsStream) Close() { p.timer.Stop() }
