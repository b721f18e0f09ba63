package machines

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/machine/rows"
)

// enrollment identifies one enrollment of a machine.
type enrollment struct{ name, uid string }

// contacts holds when this replica last heard from each machine. The store has only a coarse copy.
type contacts struct {
	overdue chan struct{} // a machine has returned that may be purged before the next regular write

	mu   sync.Mutex
	last map[enrollment]time.Time
}

// Seen records a contact of an authenticated machine. Open streams call it regularly.
func (r *Registry) Seen(name, uid string) {
	r.contacts.mu.Lock()
	defer r.contacts.mu.Unlock()
	r.contacts.last[enrollment{name, uid}] = time.Now().UTC().Truncate(time.Second)
}

// returned records a contact, and has it stored at once if the machine is about to be purged.
func (r *Registry) returned(name string, m *document.Machine) {
	r.Seen(name, m.UID)
	if after := r.document().Purge.After; after > 0 && time.Since(m.Seen()) > after/2 {
		select {
		case r.contacts.overdue <- struct{}{}:
		default:
		}
	}
}

// lastSeen returns the latest contact that this replica knows of.
func (r *Registry) lastSeen(name string, m *document.Machine) time.Time {
	r.contacts.mu.Lock()
	defer r.contacts.mu.Unlock()
	if at := r.contacts.last[enrollment{name, m.UID}]; at.After(m.Seen()) {
		return at
	}
	return m.Seen()
}

// resolution returns how far a stored contact may lag. In a large fleet it allows about one write of a row a second.
// It follows the document, not the config, so that replicas with different configs agree.
func (r *Registry) resolution() time.Duration {
	lag := min(max(time.Duration(rows.Machines.Len(r.env.Rows))*time.Second, time.Hour), 24*time.Hour)
	if after := r.document().Purge.After; after > 0 {
		return min(lag, after/purgeSteps)
	}
	return lag
}

// storeContacts writes the contacts that the store lags behind, and forgets machines that are gone. It stores nothing
// while the state's format lacks last-seen times.
func (r *Registry) storeContacts(ctx context.Context) error {
	if r.env.Replica.Clock().MayLead() != nil { // it would replace true times with wrong ones
		return nil
	}
	r.contacts.mu.Lock()
	now := time.Now().UTC().Truncate(time.Second)
	for e, at := range r.contacts.last {
		if at.After(now) { // the clock was set back
			r.contacts.last[e] = now
		}
	}
	all := maps.Clone(r.contacts.last)
	r.contacts.mu.Unlock()
	resolution := r.resolution()
	lags := func(v rows.View, e enrollment) bool {
		stored, ok := rows.Seen(v, e.name, e.uid)
		// A stored time in the future is that of a wrong clock.
		return ok && (all[e].Sub(stored) >= resolution || time.Until(stored) >= resolution)
	}
	var due []enrollment
	for e := range all {
		if lags(r.env.Rows, e) {
			due = append(due, e)
		} else if _, ok := rows.Seen(r.env.Rows, e.name, e.uid); !ok {
			r.contacts.mu.Lock()
			delete(r.contacts.last, e)
			r.contacts.mu.Unlock()
		}
	}
	if len(due) == 0 || !r.env.Replica.Allows(document.FollowedFormat, "storing when machines were last seen") {
		return nil
	}
	slices.SortFunc(due, func(a, b enrollment) int { // those closest to a purge first
		x, _ := rows.Seen(r.env.Rows, a.name, a.uid)
		y, _ := rows.Seen(r.env.Rows, b.name, b.uid)
		return x.Compare(y)
	})
	for batch := range slices.Chunk(due, pruneBatch) {
		if backlogged(r.env.Rows) {
			return nil
		}
		if err := r.env.Rows.Change(ctx, func(tx *rows.Tx) error {
			tx.Share = shareOfJoins // a full store must not make its machines look stale
			for _, e := range batch {
				if lags(tx, e) {
					m := rows.Machines.Get(tx, e.name)
					m.LastSeen = all[e]
					rows.Machines.Put(tx, e.name, m)
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}
