package hub

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	// podsInterval is the minimum time between two pod lists for one agent.
	podsInterval = 10 * time.Millisecond
	// podsRecheck is how soon the end of a Node's error is noticed.
	podsRecheck = 2 * time.Second
	// podsIdle is how often a list without an error is read again, although its Node has announced no change.
	podsIdle = time.Minute
)

// Node is the node of a stream's caller. Its pods come from Cluster.NodePods, in csr/podauth/nodes.go.
type Node interface {
	// Pods returns the node's pods, or the reason why the caller does not get them. The channel, which may be nil, is
	// closed when they change, or when an error begins. Pods does not block.
	Pods() (*chanceryv1.NodePods, <-chan struct{})
}

// podsType is the resource type for the pods of a node. Each update has the whole list.
//
// Unlike other types, it does not call wake: the stream's sending goroutine selects on podsStream.changed and
// podsStream.timer itself. That saves a goroutine per stream, and avoids the delay of resourceInterval, which a new pod
// would meet twice: for this list, and then for what extensions send about it.
type podsType struct{}

// check accepts every request, because the subscription is only a flag.
func (podsType) check(*chanceryv1.SyncRequest) error { return nil }

// open returns the stream's podsStream, with a stopped timer.
func (podsType) open(s *stream, _ func()) Subscriber {
	s.pods.stream = s
	s.pods.timer = time.NewTimer(time.Hour)
	s.pods.timer.Stop()
	return &s.pods
}

// podsStream watches the pods of a stream's node.
type podsStream struct {
	stream *stream
	timer  *time.Timer // fires when refresh is due; stopped until the agent subscribes

	subscribed bool // only the goroutine that receives uses it

	// Only the goroutine that sends uses the rest.
	changed <-chan struct{}      // closed when the pods change, which makes refresh due; may be nil
	last    *chanceryv1.NodePods // the latest list that was encoded
	unsent  mem.BufferSlice      // last, encoded, until Parts returns it
}

// Subscribe schedules the first refresh when a node agent first asks for its pods.
func (p *podsStream) Subscribe(m *chanceryv1.SyncRequest) {
	if m.GetNode() && p.stream.node != nil && !p.subscribed {
		p.subscribed = true
		p.timer.Reset(0)
	}
}

// refreshIfDue polls changed and timer without blocking. A busy stream needs it, because it never waits for them.
func (p *podsStream) refreshIfDue() {
	select {
	case <-p.changed:
	case <-p.timer.C:
	default:
		if !p.isGood() || !p.stream.revoked() { // a revocation wakes the stream, but does not close changed
			return
		}
	}
	p.refresh()
}

// isGood reports whether the latest list has no error, and will announce its next change.
func (p *podsStream) isGood() bool {
	return p.changed != nil && p.last.GetError() == ""
}

// refresh reads the node's pods, encodes them if they have changed, and schedules the next call.
func (p *podsStream) refresh() {
	s := p.stream
	list, changed := s.node.Pods()
	if s.revoked() { // the agent keeps the pods that it has
		list = &chanceryv1.NodePods{Node: list.GetNode(), Error: "the agent's identity is revoked"}
		changed = nil
	}
	if samePods(list, p.last) {
		p.changed = changed
		every := podsRecheck
		if p.isGood() {
			every = podsIdle
		}
		// All streams recheck at the same moments, so an idle server wakes up once for them instead of once for each.
		p.timer.Reset(time.Until(time.Now().Truncate(every).Add(every)))
		return
	}
	podsKnown := list.GetError() == "" || len(list.GetPods()) > 0 // an error may come with the last known list
	if podsKnown {
		for _, x := range s.extensions {
			x.SetPods(list.GetPods()) // before the agent can request anything for them
		}
	}
	p.last = list
	p.unsent = encodePods(list)
	p.changed = nil // further changes wait for the timer
	p.timer.Reset(podsInterval)
}

// samePods reports whether two lists are equal. It compares the UIDs first, which is cheap and usually decides.
func samePods(a, b *chanceryv1.NodePods) bool {
	sameUID := func(x, y *chanceryv1.NodePod) bool { return x.GetUid() == y.GetUid() }
	return a == b || (slices.EqualFunc(a.GetPods(), b.GetPods(), sameUID) && proto.Equal(a, b))
}

// encodePods returns a SyncUpdate that has only a node's pods.
func encodePods(list *chanceryv1.NodePods) mem.BufferSlice {
	data, err := proto.Marshal(&chanceryv1.SyncUpdate{Node: list})
	if err != nil { // the agent keeps the pods that it has
		return encodePods(&chanceryv1.NodePods{Error: fmt.Sprintf("encoding the pods: %q", err)})
	}
	return mem.BufferSlice{mem.SliceBuffer(data)}
}

// Parts returns the latest list of pods, once.
func (p *podsStream) Parts() (parts mem.BufferSlice) {
	parts = p.unsent
	p.unsent = nil
	return parts
}

// PartsForRevoked is Parts, because refresh has replaced the pods by an error.
func (p *podsStream) PartsForRevoked() mem.BufferSlice { return p.Parts() }

// Close stops the refreshes.
func (p *podsStream) Close() { p.timer.Stop() }
