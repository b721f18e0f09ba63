package hub

import (
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/random"
)

// This file decides when a stream is sent an update. Roots and CRLs go to all agents at once. Checkpoints and reissue
// requests are staggered: 10,000 simultaneous messages occupy the CPUs for a second or two, during which new pods would
// wait for certificates.

// checkpointRate is how many streams per second are sent a checkpoint-only update.
const checkpointRate = 1000

// schedule says when a stream is sent updates that are not urgent. The hub's lock guards it.
type schedule struct {
	checkpointsAt time.Time // when to send an update whose roots and CRLs the agent already has, or zero
	push          uint64    // the number of the last push that preceded an update for this stream
	turn
}

// message says what a stream's next message has, besides any unsent pods.
type message struct {
	update    *update             // nil for resources or pods only
	reissue   *chanceryv1.Reissue // the SVIDs to replace
	resources bool                // include the pending resources
}

// next returns what to send now on one of a number of streams, and records it as sent. If there is nothing, changed is
// closed at the next update, and again is when s.timer fires, or zero.
func (b *broadcast) next(s *stream, streams int, now time.Time) (n message, changed <-chan struct{}, again time.Time) {
	u := b.current
	if u == nil { // nothing has been published
		return message{}, b.changed.Next(), time.Time{}
	}
	updateDue, updateAt := b.isDue(s, streams, now)
	resourcesDue := s.pending && !now.Before(s.paused)
	podsDue := len(s.pods.unsent) > 0
	if !updateDue && !resourcesDue && !podsDue {
		return message{}, b.changed.Next(), s.setTimer(updateAt, now)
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
		s.schedule.push = b.pushed.number
		s.schedule.reissueSent = n.reissue != nil
	}
	return n, nil, time.Time{}
}

// isDue reports whether a stream is due an update, and otherwise when to check again, or zero.
func (b *broadcast) isDue(s *stream, streams int, now time.Time) (due bool, again time.Time) {
	u := b.current
	lacksContent := s.sent < u.content
	// A stream that has the current roots and CRLs may still lack a later version or push. That is not urgent, so it
	// gets a random delay: with 10,000 streams, up to 10 s.
	lacksCheckpoints := !lacksContent && (s.sent != u.version || s.schedule.push != b.pushed.number)
	if lacksCheckpoints && s.schedule.checkpointsAt.IsZero() {
		s.schedule.checkpointsAt = now.Add(random.N(time.Duration(streams)*time.Second/checkpointRate + 1))
	}
	checkpointsDue := lacksCheckpoints && !now.Before(s.schedule.checkpointsAt)
	reissueDue := s.schedule.reissue != nil && !s.schedule.reissueSent
	if lacksContent || checkpointsDue || reissueDue {
		return true, time.Time{}
	}
	return false, s.schedule.checkpointsAt
}
