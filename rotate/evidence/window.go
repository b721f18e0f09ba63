package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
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
	if at := w.lastJoined.Add(inFlightTime); w.partial && !e.agent && at.Before(listed) {
		return at
	}
	return listed
}

// withoutSettled removes the consumers that other replicas have settled from a long list. The caller holds mu.
func (l *Ledger) withoutSettled(behind []statusrecord.Behind, limit int) []statusrecord.Behind {
	w := &l.window
	if w.settled == nil {
		if len(behind) <= limit/8 { // the other replicas have room to keep settling them
			return behind
		}
		w.settled = map[uint64]struct{}{}
	}
	return slices.DeleteFunc(behind, func(b statusrecord.Behind) bool {
		if b.Here { // its own report is newer
			delete(w.settled, b.Consumer)
		} else if l.settledElsewhere(b.Consumer) {
			w.settled[b.Consumer] = struct{}{}
			return true
		}
		return false
	})
}

// sampleOf reduces a sample to the listed consumers, and fills it up with other listed ones. The caller holds mu.
func (l *Ledger) sampleOf(listed []statusrecord.Behind, sample []statusrecord.Laggard,
	a *target) []statusrecord.Laggard {
	sample = slices.DeleteFunc(sample, func(x statusrecord.Laggard) bool {
		_, found := slices.BinarySearchFunc(listed, x.Consumer,
			func(b statusrecord.Behind, c uint64) int { return cmp.Compare(b.Consumer, c) })
		return !found
	})
	for _, b := range listed {
		if len(sample) >= statusrecord.MaxSample {
			break
		}
		s := l.shard(b.Consumer)
		s.mu.Lock()
		e := s.all[b.Consumer]
		if e != nil && !slices.ContainsFunc(sample, func(x statusrecord.Laggard) bool { return x.Consumer == b.Consumer }) {
			sample = append(sample, e.recorded(b.Consumer, a, verdict{}))
		}
		s.mu.Unlock()
	}
	return sample
}

// DeclareLimits exports the usage of the ledger's limit.
func (l *Ledger) DeclareLimits(r prometheus.Registerer) {
	limits.DeclareCapacity(r, "consumers", func() (used, limit int64) { return l.count.Load(), l.limit.Load() })
}
