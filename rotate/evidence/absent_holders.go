package evidence

import (
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file remembers the holders (see holders.go) that are no longer in contact with this replica.

// absentHolders has the agents without a stream, and the proxies whose certificates have expired. Most have moved to
// another replica. The workloads of the rest are failing. So each holder stays until ForgetHolders drops it, and is
// stored in the journal and the snapshot. mu is taken after all other locks, and a stored holder is never changed.
type absentHolders struct {
	mu    sync.Mutex
	byKey [shards]map[uint64]*delivered.Holder
}

// update calls next with the holder of a key, or with nil if there is none, and stores the result. A nil result deletes
// the holder. A new holder is dropped if its shard is full.
func (a *absentHolders) update(key uint64, next func(old *delivered.Holder) *delivered.Holder) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := &a.byKey[key%shards]
	if *all == nil {
		*all = map[uint64]*delivered.Holder{}
	}
	old := (*all)[key]
	if h := next(old); h == nil || key == 0 {
		delete(*all, key)
	} else if old != nil || len(*all) < maxConsumers/shards {
		(*all)[key] = h
	}
}

// put stores a holder, unless the stored one had a later contact. It ignores a client whose data plane or pod is
// unknown, because nothing could show whether that client still runs.
func (a *absentHolders) put(h *delivered.Holder) {
	if h.Agent == nil && (h.Client == dataplane.None || h.Pod == delivered.PodHash{}) {
		return
	}
	a.update(h.Key, func(old *delivered.Holder) *delivered.Holder {
		if old != nil && old.At > h.At {
			return old
		}
		if old != nil && old.Renewal.At > max(h.At, h.Renewal.At) {
			h = new(*h)
			h.Renewal = old.Renewal
		}
		return h
	})
}

func (a *absentHolders) remove(key uint64) {
	a.update(key, func(*delivered.Holder) *delivered.Holder { return nil })
}

// renewed records a certificate of an agent that has no stream. agent is the result of agentHolder.
func (a *absentHolders) renewed(agent delivered.Holder, x leaf) {
	a.update(agent.Key, func(old *delivered.Holder) *delivered.Holder {
		if old != nil {
			agent = *old
		}
		recordRenewal(&agent, x)
		return &agent
	})
}

// recordRenewal records a certificate that an agent has not reported, unless a later one is known.
func recordRenewal(agent *delivered.Holder, x leaf) {
	if x.at >= agent.Renewal.At {
		agent.Renewal = delivered.Renewal{At: x.at, Overdue: overdue(x.at, x.until)}
	}
}

func (a *absentHolders) list(shard int) []*delivered.Holder {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.byKey[shard]))
}

// ForgetHolders drops the absent holders that are gone for good. It must be called regularly. gone runs without the
// lock, so a holder that was replaced meanwhile is kept.
func (l *Ledger) ForgetHolders(gone func(*delivered.Holder) bool) {
	for shard := range shards {
		for _, h := range slices.DeleteFunc(l.absent.list(shard), func(h *delivered.Holder) bool { return !gone(h) }) {
			l.absent.update(h.Key, func(current *delivered.Holder) *delivered.Holder {
				if current == h {
					return nil
				}
				return current
			})
		}
	}
}

// storedHolders returns the absent holders of a shard, and its connected agents, which are absent after a restart.
func (l *Ledger) storedHolders(shard int) []*delivered.Holder {
	all := l.absent.list(shard)
	l.shards[shard].each(func(_ uint64, e *entry) {
		e.eachOpenReport(func(x *report) { all = append(all, x.lastingHolder()) })
	})
	return all
}

// replayHolders restores the absent holders from a record of the journal. The journal omits a client's renewals within
// journalSlack, so the client's last contact may be that much later than recorded.
func (l *Ledger) replayHolders(r *journalRecord) {
	if r.Holder != nil {
		l.absent.put(r.Holder)
	}
	for _, x := range loadLeaves(r.Given) {
		switch {
		case r.Agent && !r.StandIn:
			pod := binary.BigEndian.AppendUint64(nil, r.Pod) // enough for the key
			l.absent.renewed(agentHolder(r.Identity, new(r.Origin), pod), x)
		case r.Client != nil && r.Client.Renews:
			h := clientHolder(new(delivered.Holder), r.Client, x)
			if x.at > 0 {
				h.At = min(x.at+journalSlack.Milliseconds(), time.Now().UnixMilli())
			}
			l.absent.put(h)
		}
	}
}

// lastingHolder returns a holder that does not keep the report's stream in memory.
func (x *report) lastingHolder() *delivered.Holder {
	h := x.holder()
	h.Agent = new(*h.Agent)
	return &h
}

// recordPresent records that an agent has reported. It journals the first report of a stream, and the first with
// workloads, in case this process crashes and the agent never returns.
func (s *Stream) recordPresent(x *report) {
	s.ledger.absent.remove(x.holder().Key)
	hasWorkloads := len(x.workloads.Leases) > 0
	if s.key == 0 || (hasWorkloads && !s.journaledWorkloads) {
		s.ledger.journal.addHolder(x.lastingHolder())
		s.journaledWorkloads = hasWorkloads
	}
}

// recordAbsent records that the stream of a report has closed. The agent may have delivered the certificates that
// it had no time to report.
func (s *Stream) recordAbsent(x *report, unreported []leaf) {
	h := x.lastingHolder()
	for _, g := range unreported {
		recordRenewal(h, g)
	}
	s.ledger.absent.put(h)
	s.ledger.journal.addHolder(h)
	x.workloads = delivered.Workloads{}
}

// weight returns the size of a stored holder in entries. h may be nil.
func weight(h *delivered.Holder) int {
	if h == nil {
		return 0
	}
	return 1 + len(h.Leases)/4
}
