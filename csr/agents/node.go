package agents

import (
	"slices"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	// podsInterval is the minimum time between two pod lists for one agent.
	podsInterval = 10 * time.Millisecond
	// podsRecheck is how soon a Node's error is noticed or cleared.
	podsRecheck = 2 * time.Second
)

// Node is the node of a stream's caller. Its pods come from Cluster.NodePods, in csr/kube/nodes.go.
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
	changed <-chan struct{} // refresh is also due when it is closed; may be nil
	last    *chanceryv1.NodePods
	unsent  mem.BufferSlice // last, encoded, until Parts returns it
}

func (p *podsStream) subscribe(m *chanceryv1.SyncRequest) {
	if m.GetNode() && p.stream.node != nil && !p.subscribed {
		p.subscribed = true
		p.timer.Reset(0)
	}
}

// refreshIfDue is for a stream that always has something to send, and so never waits for changed or timer.
func (p *podsStream) refreshIfDue() {
	select {
	case <-p.changed:
	case <-p.timer.C:
	default:
		return
	}
	p.refresh()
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
		// All streams recheck at the same moments, so an idle server wakes up once for them instead of once for each.
		p.timer.Reset(time.Until(time.Now().Truncate(podsRecheck).Add(podsRecheck)))
		return
	}
	if list.GetError() == "" || len(list.GetPods()) > 0 {
		s.policies.SetPods(list.GetPods()) // before the agent can request their policies
	}
	p.last = list
	p.unsent = encodePods(list)
	p.changed = nil
	p.timer.Reset(podsInterval)
}

// samePods reports whether two lists are equal. Most that differ have other pods, which is much cheaper to find out.
func samePods(a, b *chanceryv1.NodePods) bool {
	sameUID := func(x, y *chanceryv1.NodePod) bool { return x.GetUid() == y.GetUid() }
	return a == b || (slices.EqualFunc(a.GetPods(), b.GetPods(), sameUID) && proto.Equal(a, b))
}

// encodePods returns a SyncUpdate that has only a node's pods. proto.Marshal would allocate for each label of each pod.
func encodePods(list *chanceryv1.NodePods) mem.BufferSlice {
	const fieldNode, fieldPods, fieldError, fieldLabels, fieldProbe = 12, 2, 3, 5, 6
	const fieldRegistrations = 15
	var pod, label []byte
	all := appendStrings(appendStrings(nil, 1, list.GetNode()), fieldError, list.GetError())
	for i, p := range list.GetPods() {
		pod = appendStrings(pod[:0], 1, p.GetUid(), p.GetNamespace(), p.GetName(), p.GetServiceAccount())
		if p.GetProbe() != "" || p.GetKeysInMemory() != "" {
			pod = appendStrings(pod, fieldProbe, p.GetProbe(), p.GetIp(), p.GetKeysInMemory())
		}
		for key, value := range p.GetLabels() {
			label = appendStrings(label[:0], 1, key, value)
			pod = appendMessage(pod, fieldLabels, label)
		}
		for _, r := range p.GetRegistrations() {
			label, _ = proto.MarshalOptions{}.MarshalAppend(label[:0], r) // its strings are valid UTF-8
			pod = appendMessage(pod, fieldRegistrations, label)
		}
		if i == 0 { // the others are usually of a similar size
			all = slices.Grow(all, len(list.GetPods())*min(len(pod)+16, 1<<10))
		}
		all = appendMessage(all, fieldPods, pod)
	}
	header := protowire.AppendVarint(protowire.AppendTag(nil, fieldNode, protowire.BytesType), uint64(len(all)))
	return mem.BufferSlice{mem.SliceBuffer(header), mem.SliceBuffer(all)}
}

// appendStrings appends string fields with consecutive numbers.
func appendStrings(data []byte, first protowire.Number, values ...string) []byte {
	for i, value := range values {
		data = protowire.AppendString(protowire.AppendTag(data, first+protowire.Number(i), protowire.BytesType), value)
	}
	return data
}

func appendMessage(data []byte, field protowire.Number, message []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(data, field, protowire.BytesType), message)
}

// Parts implements subscriber.
func (p *podsStream) Parts() (parts mem.BufferSlice) {
	parts = p.unsent
	p.unsent = nil
	return parts
}

// Close implements subscriber.
func (p *podsStream) Close() { p.timer.Stop() }
