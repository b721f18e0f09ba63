package agents

import (
	"time"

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

// podFeed follows the pods of a stream's node. Serve's goroutine owns it, except that start may be called from another.
type podFeed struct {
	due     *time.Timer // stopped until the agent requests its pods
	changed <-chan struct{}
	last    *chanceryv1.NodePods
}

func newPodFeed() podFeed {
	f := podFeed{due: time.NewTimer(time.Hour)}
	f.due.Stop()
	return f
}

func (f *podFeed) start() { f.due.Reset(0) }

// pollPods calls queuePods if that is due. A stream that always has something to send never waits for the feed.
func (h *Hub) pollPods(s *stream) {
	select {
	case <-s.podFeed.changed:
	case <-s.podFeed.due.C:
	default:
		return
	}
	h.queuePods(s)
}

// queuePods queues the pods of a stream's node if they have changed, and schedules the next call.
func (h *Hub) queuePods(s *stream) {
	f := &s.podFeed
	list, changed := s.node.Pods()
	if s.revoked() { // the agent keeps the pods that it has
		list, changed = &chanceryv1.NodePods{Node: list.GetNode(), Error: "the agent's identity is revoked"}, nil
	}
	if proto.Equal(list, f.last) {
		f.changed = changed
		f.due.Reset(podsRecheck)
		return
	}
	if list.GetError() == "" || len(list.GetPods()) > 0 {
		s.policies.SetPods(list.GetPods()) // before the agent can request their policies
	}
	f.last, f.changed = list, nil
	f.due.Reset(podsInterval)
	h.mu.Lock()
	defer h.mu.Unlock()
	s.pods = list
}
