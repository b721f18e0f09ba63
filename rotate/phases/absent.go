package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// A rotation for a compromised key waits for absent consumers for a limited time, if it has no deadline. At that
// time the leader stores the skip wait.AbsentConsumers, which each ledger applies to its own consumers. The time is
// derived and not stored as Rotation.Deadline, which skips every gate, and so also cuts off running proxies.

const (
	// AbsentWait is how long such a rotation waits for consumers that are disconnected or have exited.
	AbsentWait = 10 * time.Minute
	// ReturnTime is how long agents and clusters get to reach a replica after another has failed or restarted.
	ReturnTime = time.Minute
	// AbsentMargin is how much longer than AbsentWait a consumer counts that has left at the last moment.
	AbsentMargin = ReturnTime + deadGrace
)

// AbsentUntil returns when the rotation in progress stops waiting for absent consumers, or zero if it never does. A
// planned rotation that has turned into one for a compromised key counts from the taint.
func AbsentUntil(s *document.DomainState, now time.Time) time.Time {
	r := s.Rotation
	if r.Reason != document.ReasonCompromised || !r.Deadline.IsZero() {
		return time.Time{}
	}
	start := r.Started
	from := s.Authorities.Get(document.KindIssuer, r.FromIssuer)
	if from != nil && from.Tainted != nil && !from.Tainted.After(now) {
		start = clock.Later(start, *from.Tainted)
	}
	return start.Add(AbsentWait)
}

// isAbsentCluster reports whether the skip covers a downstream server at a time. It does not cover one that waits for
// its new join token, which runs but cannot follow.
func isAbsentCluster(x *document.DownstreamServer, at time.Time) bool {
	awaitsToken := x.Join != nil && !x.Join.Joined()
	return !awaitsToken && at.Sub(x.Contact) > document.SilentAfter
}

// ClusterAwaitedUntil returns until when a rotation waits for a silent downstream server. absentUntil may be zero.
func ClusterAwaitedUntil(x *document.DownstreamServer, absentUntil time.Time) time.Time {
	if absentUntil.IsZero() || !isAbsentCluster(x, absentUntil) {
		return x.Until
	}
	return clock.Earlier(x.Until, absentUntil)
}
