package meshtable

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/mem"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh"
)

// findInterval is how often a stream from OpenLater looks for its table.
const findInterval = time.Second

// Stream is the subscription of one agent. Its methods are safe for concurrent use.
type Stream struct {
	agent  Agent
	ctx    context.Context // canceled by Close
	cancel func()

	mu         sync.Mutex // guards the rest
	index      *index     // of the agent's table; nil while it has none
	subscribed bool
	selection  *selection // nil unless the agent subscribes by topic
	version    uint64     // of the table, up to which changes were queued; only used without a selection
	queue      []change   // the rest of a group of changes that did not fit in one update

	// For a stream from OpenLater, until it has its table.
	findIndex func() *index // nil afterwards
	findTimer *time.Timer   // wakes the stream for the next attempt
	wantsAll  bool          // the agent has subscribed to the whole table
}

// Subscribe applies a request whose interest has passed Check. It does nothing after Close.
func (s *Stream) Subscribe(r Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return
	}
	in := r.Interest
	first := r.Mesh && !s.subscribed
	if s.index == nil {
		if first && s.findIndex != nil {
			s.subscribed = true
			s.wantsAll = in == nil || in.All
			s.agent.Wake()
		}
		return
	}
	if first {
		s.subscribed = true
		if in == nil {
			go s.wakeOnEveryChange(s.index.table)
			return
		}
		s.selection = s.index.newSelection(&s.agent)
	}
	if in == nil || s.selection == nil {
		return
	}
	if in.All || !s.selection.apply(in) { // over a limit, the agent gets the whole table, which needs no topics
		s.selection.close()
		s.selection = nil
		go s.wakeOnEveryChange(s.index.table)
	}
}

// wakeOnEveryChange runs for an agent that gets the whole table, until the stream is closed.
func (s *Stream) wakeOnEveryChange(table *Table) {
	for {
		changed := table.Changed()
		s.agent.Wake()
		if !clock.Await(s.ctx, changed) {
			return
		}
	}
}

// Close releases the subscription.
func (s *Stream) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancel()
	if s.findTimer != nil {
		s.findTimer.Stop()
	}
	if s.selection != nil {
		s.selection.close()
	}
	s.subscribed = false
	s.selection = nil
}

// Parts returns the pending changes as encoded fields of a SyncUpdate. If they exceed one batch, it calls Agent.Wake.
func (s *Stream) Parts() mem.BufferSlice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.subscribed || (s.agent.Admitted != nil && !s.agent.Admitted()) {
		return nil
	}
	if s.index == nil && !s.findTable() {
		return nil
	}
	continued := len(s.queue) > 0
	switch {
	case continued:
	case s.selection != nil:
		s.queue = s.selection.takeChanges()
	default:
		s.queue = s.takeTableChanges()
	}
	b := syncwire.Batch{Parts: slices.Grow(mem.BufferSlice(nil), 2*min(len(s.queue), 64))}
	// A value that exceeds a batch by itself is skipped. There is none: the server closes such a destination.
	for len(s.queue) > 0 && (b.Add(s.queue[0].encode()) || len(b.Parts) == 0) {
		s.queue = s.queue[1:]
	}
	if len(s.queue) > 0 || continued { // this call did not look for newer changes if it continued a group
		s.agent.Wake()
	}
	if len(s.queue) == 0 {
		s.queue = nil // releases the array
	}
	return b.Parts
}

// findTable looks for the table of a stream from OpenLater. It starts the subscription if there is one, and otherwise
// schedules another attempt and returns false. The caller holds mu.
func (s *Stream) findTable() bool {
	s.index = s.findIndex()
	if s.index == nil {
		if s.findTimer == nil {
			s.findTimer = time.AfterFunc(findInterval, s.agent.Wake)
		}
		s.findTimer.Reset(findInterval)
		return false
	}
	s.findIndex = nil
	if s.wantsAll {
		go s.wakeOnEveryChange(s.index.table)
		return true
	}
	s.selection = s.index.newSelection(&s.agent)
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.selection.requestRestart() // Subscribe did not keep the agent's topics
	return true
}

// takeTableChanges returns the changes since the last call, for an agent that gets the whole table. The caller holds
// mu.
func (s *Stream) takeTableChanges() (changes []change) {
	u, _ := s.index.table.SinceWhere(s.version, s.wants)
	if u.Version == s.version {
		return nil
	}
	s.version = u.Version
	if u.Full {
		changes = appendNode([]change{{field: fieldRestart}}, s.agent.Node)
	}
	changes = slices.Grow(changes, len(u.Put)+len(u.Removed)+1)
	for key, value := range u.Put {
		changes = append(changes, change{key: key, value: value})
	}
	for _, key := range u.Removed {
		changes = append(changes, change{key: key})
	}
	if len(changes) == 0 {
		return nil
	}
	return append(changes, completeMarker(0, nil))
}

// wants reports whether an agent that gets the whole table gets a resource. Pods and zones are the exceptions.
func (s *Stream) wants(key string) bool {
	if mesh.IsZoneKey(key) {
		return key == mesh.ZoneKey(s.agent.Node)
	}
	at, isPod := mesh.ParsePodKey(key)
	return !isPod || s.agent.seesPodsOf(at.Cluster)
}
