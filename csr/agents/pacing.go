package agents

import (
	"bytes"
	"fmt"
	mrand "math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Roots and CRLs go to all agents at once. What is in no hurry is spread: ten thousand messages at one moment take the processors of a
// second or two, in which new pods would wait for their certificates.
const (
	// checkpointRate is how many streams a second are sent what only brings checkpoints.
	checkpointRate = 1000
	// reissueWithin is what an agent is given to replace its SVIDs, where the moment at which it is told was drawn from the time for all.
	reissueWithin = time.Second
)

// Publish makes a state known. It has neither version nor checkpoints: those are filled in. If it only asks in addition for SVIDs to
// be replaced, agents have nothing to acknowledge, and are told one by one over the time that it gives them; if it is what they have,
// they are sent nothing.
func (h *Hub) Publish(m *chanceryv1.SyncUpdate) error {
	r := m.GetReissue()
	m.Reissue = nil
	shared, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if m.Reissue = r; err != nil {
		return fmt.Errorf("encoding an update for agents: %w", err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if u := h.current; u != nil && bytes.Equal(u.shared, shared) {
		switch {
		case u.reissue == nil && r == nil || sameIssuers(u.reissue, r):
			return nil
		case u.reissue == nil:
			h.set(&update{u.version, u.content, u.shared, r})
			return nil
		}
	}
	h.news = time.Now()
	v := h.nextVersion()
	if h.current != nil && sameIssuers(h.current.reissue, r) { // the time that was given counts for those who have not been told
		r = h.current.reissue
	}
	h.set(&update{v, v, shared, r})
	return nil
}

func sameIssuers(a, b *chanceryv1.Reissue) bool {
	return a != nil && b != nil && slices.EqualFunc(a.GetIssuers(), b.GetIssuers(), bytes.Equal)
}

// turn is when a stream is sent what is in no hurry. Its fields belong to the hub's lock.
type schedule struct {
	checkpointsAt time.Time           // when it is sent checkpoints; zero if it has the last
	reissue       *chanceryv1.Reissue // that it is told of,
	due           time.Time           // when,
	told          bool                // and whether it has been,
	first         bool                // with the first update of the stream
}

// news is what a stream is sent.
type news struct {
	update    *update             // nil: naming alone
	reissue   *chanceryv1.Reissue // what it is told of SVIDs to replace
	resources bool                // and of its services
	pods      *chanceryv1.NodePods
}

// next returns what the stream is to be sent now; and else what is closed when there is something newer for all, and when to look
// again, for which s.timer wakes it; zero for never.
func (h *Hub) next(s *stream, now time.Time) (n news, changed <-chan struct{}, again time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	u := h.current
	if u == nil {
		return news{}, h.changed, time.Time{}
	}
	due, again := h.isDue(s, u, now)
	n.pods, s.pods = s.pods, nil
	if n.resources = s.pending && !now.Before(s.paused); !due && !n.resources && n.pods == nil {
		if s.pending && (again.IsZero() || s.paused.Before(again)) {
			again = s.paused
		}
		if s.timer.Stop(); !again.IsZero() {
			s.timer.Reset(again.Sub(now))
		}
		return news{}, h.changed, again
	}
	if n.resources {
		s.pending, s.paused = false, now.Add(resourceInterval)
	}
	if !due {
		return n, nil, time.Time{}
	}
	n.update = u
	s.sent, s.schedule.checkpointsAt = u.version, time.Time{}
	if s.schedule.reissue != nil && (s.schedule.told || !now.Before(s.schedule.due)) {
		s.schedule.told, n.reissue = true, s.schedule.reissue
		if !s.schedule.first {
			n.reissue = &chanceryv1.Reissue{Issuers: n.reissue.GetIssuers(), Within: durationpb.New(min(n.reissue.GetWithin().AsDuration(), reissueWithin))}
		}
	}
	return n, nil, time.Time{}
}

// isDue reports whether a stream is to be sent an update now; and else when to look again, zero for never. Caller holds mu.
func (h *Hub) isDue(s *stream, u *update, now time.Time) (due bool, again time.Time) {
	if u.reissue != s.schedule.reissue {
		s.schedule.reissue, s.schedule.told, s.schedule.first, s.schedule.due = u.reissue, false, s.sent == 0, now
		if s.sent > 0 { // it is told of its turn; whoever comes now draws it himself
			s.schedule.due = now.Add(mrand.N(max(u.reissue.GetWithin().AsDuration(), 0) + 1))
		}
	}
	if s.sent >= u.content && s.sent != u.version && s.schedule.checkpointsAt.IsZero() {
		s.schedule.checkpointsAt = now.Add(mrand.N(time.Duration(len(h.streams))*time.Second/checkpointRate + 1))
	}
	if s.sent < u.content || s.sent != u.version && !now.Before(s.schedule.checkpointsAt) || s.schedule.pending() && !now.Before(s.schedule.due) {
		return true, time.Time{}
	}
	if again = s.schedule.checkpointsAt; s.schedule.pending() && (again.IsZero() || s.schedule.due.Before(again)) {
		again = s.schedule.due
	}
	return false, again
}

func (t *schedule) pending() bool { return t.reissue != nil && !t.told }
