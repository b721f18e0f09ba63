package evidence

import (
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// absentHolders has the agents without a stream, and the proxies whose certificates have expired. Most have moved to
// another replica. The workloads of the rest are failing. So each holder stays until Inventory.ForgetHolders drops it,
// and is stored in the journal and the snapshot. mu is taken after all other locks, and a stored holder is never
// changed.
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

func (a *absentHolders) list(shard int) []*delivered.Holder {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.byKey[shard]))
}

// forget drops the holders that are gone for good. gone runs without the lock, so a holder that was replaced meanwhile
// is kept.
func (a *absentHolders) forget(gone func(*delivered.Holder) bool) {
	for shard := range shards {
		for _, h := range slices.DeleteFunc(a.list(shard), func(h *delivered.Holder) bool { return !gone(h) }) {
			a.update(h.Key, func(current *delivered.Holder) *delivered.Holder {
				if current == h {
					return nil
				}
				return current
			})
		}
	}
}
