package hub

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/random"
)

// This file decides when a stream is sent an update. Roots and CRLs go to all agents at once. Checkpoints and reissue
// requests are staggered: 10,000 simultaneous messages occupy the CPUs for a second or two, during which new pods would
// wait for certificates.

// checkpointRate is how many streams per second are sent a checkpoint-only update.
const checkpointRate = 1000

// Publish sets the state for all agents. The hub adds the version and the checkpoints. If only a reissue request is
// new, agents have nothing to acknowledge and are notified in turn; see SetReissueRate. If nothing is new,
// nothing is sent.
func (h *Hub) Publish(m *chanceryv1.SyncUpdate) error {
	// The reissue request is left out of the shared bytes, because each stream gets it in its own turn.
	r := m.GetReissue()
	m.Reissue = nil
	shared, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	m.Reissue = r
	if err != nil {
		return fmt.Errorf("encoding an update for agents: %w", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.reissuer.request
	if sameIssuers(before, r) { // agents keep their turns
		r = before
	}
	h.startReissue(r)
	sameContent := h.current != nil && bytes.Equal(h.current.shared, shared)
	// Agents may already have a request that is now withdrawn or replaced. Only a new update tells them so.
	replacesRequest := before != nil && before != r
	if sameContent && !replacesRequest {
		return nil
	}
	h.published = time.Now()
	v := h.nextVersion()
	h.set(&update{v, v, shared})
	return nil
}

// sameIssuers reports whether both requests exist and name the same issuers.
func sameIssuers(a, b *chanceryv1.Reissue) bool {
	return a != nil && b != nil && slices.EqualFunc(a.GetIssuers(), b.GetIssuers(), bytes.Equal)
}

// schedule says when a stream is sent updates that are not urgent. The hub's lock guards it.
type schedule struct {
	checkpointsAt time.Time // when to send an update whose roots and CRLs the agent already has, or zero
	push          uint64    // the number of the last push that preceded an update for this stream
	turn
}

// turn is a stream's progress with the current reissue request.
type turn struct {
	queued      bool                // the stream was added to reissuer.waiting
	grant       *grant              // nil until its turn
	reissue     *chanceryv1.Reissue // nil until its turn; every later update includes it
	reissueSent bool                // an update with reissue was sent
}

// message says what a stream's next message has, besides any unsent pods.
type message struct {
	update    *update             // nil for resources or pods only
	reissue   *chanceryv1.Reissue // the SVIDs to replace
	resources bool                // include the pending resources
}

// next returns what to send on the stream now, and records it as sent. If there is nothing, changed is closed at the
// next update, and again is when s.timer fires, or zero.
func (h *Hub) next(s *stream, now time.Time) (n message, changed <-chan struct{}, again time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	u := h.current
	if u == nil { // nothing has been published
		return message{}, h.changed.Next(), time.Time{}
	}
	updateDue, updateAt := h.isDue(s, u, now)
	resourcesDue := s.pending && !now.Before(s.paused)
	podsDue := len(s.pods.unsent) > 0
	if !updateDue && !resourcesDue && !podsDue {
		return message{}, h.changed.Next(), s.setTimer(updateAt, now)
	}
	if resourcesDue {
		n.resources = true
		s.pending = false
		s.paused = now.Add(resourceInterval)
	}
	if updateDue {
		n.update = u
		n.reissue = s.schedule.reissue
		s.sent = u.version
		s.schedule.checkpointsAt = time.Time{}
		s.schedule.push = h.pushed.number
		s.schedule.reissueSent = n.reissue != nil
	}
	return n, nil, time.Time{}
}

// setTimer sets s.timer to updateAt, or to when pending resources may be sent if that is earlier, and returns that
// time. A zero time means never. The caller holds the hub's lock.
func (s *stream) setTimer(updateAt, now time.Time) time.Time {
	at := updateAt
	if s.pending && (at.IsZero() || s.paused.Before(at)) {
		at = s.paused
	}
	s.timer.Stop()
	if !at.IsZero() {
		s.timer.Reset(at.Sub(now))
	}
	return at
}

// isDue reports whether a stream is due an update, and otherwise when to check again, or zero. The caller holds mu.
func (h *Hub) isDue(s *stream, u *update, now time.Time) (due bool, again time.Time) {
	lacksContent := s.sent < u.content
	// A stream that has the current roots and CRLs may still lack a later version or push. That is not urgent, so it
	// gets a random delay: with 10,000 streams, up to 10 s.
	lacksCheckpoints := !lacksContent && (s.sent != u.version || s.schedule.push != h.pushed.number)
	if lacksCheckpoints && s.schedule.checkpointsAt.IsZero() {
		s.schedule.checkpointsAt = now.Add(random.N(time.Duration(len(h.streams))*time.Second/checkpointRate + 1))
	}
	checkpointsDue := lacksCheckpoints && !now.Before(s.schedule.checkpointsAt)
	reissueDue := s.schedule.reissue != nil && !s.schedule.reissueSent
	if lacksContent || checkpointsDue || reissueDue {
		return true, time.Time{}
	}
	return false, s.schedule.checkpointsAt
}
