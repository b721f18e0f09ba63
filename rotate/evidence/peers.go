package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

// peerEvidence is what the other replicas' status records say about the current phase. The ledger's lock guards it.
type peerEvidence struct {
	records []statusrecord.Record // as last read
	changed <-chan struct{}       // the status records' change signal at that time
	lagging map[uint64]time.Time  // the consumers that they list, and since when
	window  window
}

// beginPhase forgets what was learned in the previous phase.
func (p *peerEvidence) beginPhase() {
	p.lagging = nil
	p.changed = nil
	p.window = window{}
}

// read records which consumers the other replicas list as lagging, and when each was first seen there. Only a
// confirmation that is newer than that can settle one. It reports whether there is news for a scan.
func (p *peerEvidence) read(store *statusrecord.Store, current *phase, now time.Time) bool {
	changed := store.Changed()
	if changed == p.changed {
		return false
	}
	p.changed = changed
	p.records = store.Others()
	previous := p.lagging
	p.lagging = map[uint64]time.Time{}
	if current.goal.IsZero() {
		return false
	}
	for i := range p.records {
		n := &p.records[i]
		if !current.isReportedIn(n) {
			continue
		}
		p.window.observe(n, now)
		for _, b := range n.Evidence.Behind {
			if !now.Before(b.Until) || len(p.lagging) >= maxConsumers {
				continue
			}
			since, known := previous[b.Consumer]
			if !known {
				since = now
			}
			p.lagging[b.Consumer] = since
		}
	}
	return true
}

// hasSettled reports whether another replica has settled a consumer for the current goal.
func (p *peerEvidence) hasSettled(consumer uint64, current *phase) bool {
	if _, settled := p.window.settled[consumer]; settled {
		return true
	}
	for i := range p.records {
		if n := &p.records[i]; current.isReportedIn(n) {
			if _, settled := slices.BinarySearch(n.Evidence.Settled, consumer); settled {
				return true
			}
		}
	}
	return false
}

// withoutSettled removes the consumers that other replicas have settled from a long list.
func (p *peerEvidence) withoutSettled(behind []statusrecord.Behind, limit int, current *phase) []statusrecord.Behind {
	w := &p.window
	if w.settled == nil {
		if len(behind) <= limit/8 { // the other replicas have room to keep settling them
			return behind
		}
		w.settled = map[uint64]struct{}{}
	}
	return slices.DeleteFunc(behind, func(b statusrecord.Behind) bool {
		if b.Here { // its own report is newer
			delete(w.settled, b.Consumer)
		} else if p.hasSettled(b.Consumer, current) {
			w.settled[b.Consumer] = struct{}{}
			return true
		}
		return false
	})
}
