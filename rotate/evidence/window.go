package evidence

import (
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
)

// A status record has room for only part of a large fleet. It then lists the first lagging consumers, and Evidence.Lost
// blocks the gate for the others. A consumer leaves the list when it catches up here, or once another replica has
// settled it, and the next one takes its place.

// inFlightTime bounds how long after a replica's first record for a goal a client may still get an older response from
// it.
const inFlightTime = time.Minute

// window is what this replica knows, in one phase, about the other replicas' partial lists.
type window struct {
	settled    map[uint64]struct{} // own consumers that other replicas have settled, and need not repeat
	reporters  map[string]bool     // the replicas that have reported for the goal
	lastJoined time.Time           // when the last of them first reported
	partial    bool                // one of them has listed only part of its consumers
}

// observe records that another replica has reported for the current goal.
func (w *window) observe(n *statusrecord.Record, now time.Time) {
	if !w.reporters[n.Replica] {
		w.reporters = collect.Put(w.reporters, n.Replica, true)
		w.lastJoined = now
	}
	w.partial = w.partial || !n.Evidence.Lost.IsZero()
}

// confirmAfter returns the time after which a consumer must have confirmed its state to be settled, given when another
// replica first listed it. A client cannot fall behind at a replica that has reported for the goal, so it need not call
// again only because it did not fit in the list earlier.
func (w *window) confirmAfter(e *entry, listed time.Time) time.Time {
	if at := w.lastJoined.Add(inFlightTime); w.partial && !e.isAgent && at.Before(listed) {
		return at
	}
	return listed
}
