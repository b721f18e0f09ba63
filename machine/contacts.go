package machine

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
)

// This file tracks when each machine last contacted a server. A replica keeps its own contacts exactly, in memory. It
// writes one to the store only when the stored time lags by the resolution, because a write for each contact would
// overload the store. The purge of stale machines relies on the stored times.

// enrollment identifies one enrollment of a machine.
type enrollment struct{ name, uid string }

// contacts holds when this replica last heard from each machine. The store has only a coarse copy.
type contacts struct {
	state   storedState
	file    string        // keeps the contacts across a restart; may be empty
	overdue chan struct{} // wakes Registry.Run: a machine has returned that may be purged before the next write
	saved   time.Time     // see save; only Registry.Run uses it

	mu   sync.Mutex
	last map[enrollment]time.Time
}

// openContacts returns the contacts that a file has kept, if any.
func openContacts(state storedState, file string) *contacts {
	c := &contacts{state: state, file: file, overdue: make(chan struct{}, 1), last: map[enrollment]time.Time{}}
	c.load(file)
	return c
}

// record records a contact of an authenticated machine.
func (c *contacts) record(name, uid string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last[enrollment{name, uid}] = time.Now().UTC().Truncate(time.Second)
}

// returned records a contact. If the stored contact is older than half of the purge period, it has the new one stored
// at once, so that the machine is not purged.
func (c *contacts) returned(name string, m *document.Machine) {
	c.record(name, m.UID)
	if after := c.state.document().Purge.After; after > 0 && time.Since(m.Seen()) > after/2 {
		notify.Wake(c.overdue)
	}
}

// lastSeen returns the latest contact that this replica knows of.
func (c *contacts) lastSeen(name string, m *document.Machine) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return clock.Later(m.Seen(), c.last[enrollment{name, m.UID}])
}

// resolution returns how far a stored contact may lag: one second for each machine, from an hour to a day. Growing with
// the number of machines keeps the bytes written in a day about constant. It is shorter if the purge needs that. It
// takes the purge period from the document and not from the config, so that replicas with different configs agree.
func (c *contacts) resolution() time.Duration {
	lag := min(max(time.Duration(rows.Machines.Len(c.state.rows))*time.Second, time.Hour), 24*time.Hour)
	if after := c.state.document().Purge.After; after > 0 {
		return min(lag, after/purgeSteps)
	}
	return lag
}

// all returns a copy of the contacts.
func (c *contacts) all() map[enrollment]time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.last)
}

// snapshot returns a copy of the contacts, and forgets the machines that are gone.
func (c *contacts) snapshot(v rows.Reader) map[enrollment]time.Time {
	c.mu.Lock()
	now := time.Now().UTC().Truncate(time.Second)
	for e, at := range c.last {
		if at.After(now) { // the clock was set back
			c.last[e] = now
		}
	}
	all := maps.Clone(c.last)
	c.mu.Unlock()
	for e := range all {
		if _, ok := rows.Seen(v, e.name, e.uid); !ok {
			delete(all, e)
			c.mu.Lock()
			delete(c.last, e)
			c.mu.Unlock()
		}
	}
	return all
}

// lagOf returns how far the stored contact of a machine is behind this replica's. recovered is when the CA was last
// recovered. The first contact after that has the largest possible lag, because storing it tells all replicas that the
// machine has returned.
func lagOf(v rows.Reader, e enrollment, contact, recovered time.Time) time.Duration {
	stored, ok := rows.Seen(v, e.name, e.uid)
	if !ok {
		return 0
	}
	if contact.After(recovered) && !stored.After(recovered) {
		return math.MaxInt64
	}
	return max(contact.Sub(stored), time.Until(stored)) // a stored time in the future is that of a wrong clock
}

// dueBatches returns the contacts to store now, in batches, starting with the shard that lags most.
//
// The Kubernetes store rewrites a whole shard to change one row. So a contact that is due takes along the others of its
// shard, and from then on they fall due together. Those that lag by less than a third of the resolution are left out,
// so that a returning machine costs one row.
func dueBatches(
	v rows.Reader, all map[enrollment]time.Time, resolution time.Duration, recovered time.Time,
) (due [][]enrollment) {
	type batch struct {
		machines []enrollment
		lag      time.Duration // the largest
	}
	byShard := map[int]batch{}
	for e, contact := range all {
		if lag := lagOf(v, e, contact, recovered); lag >= resolution/3 {
			shard := rows.Machines.Shard(v, e.name)
			b := byShard[shard]
			byShard[shard] = batch{append(b.machines, e), max(b.lag, lag)}
		}
	}
	batches := slices.SortedFunc(maps.Values(byShard), func(a, b batch) int { return cmp.Compare(b.lag, a.lag) })
	for i, b := range batches {
		// In each round, the first shard may be written a twentieth of the resolution early. That spreads the shards
		// over the rounds, so that the document, which is written whole, rarely carries the changes of several.
		if early := i == 0 && b.lag >= resolution-resolution/20; b.lag >= resolution || early {
			due = slices.AppendSeq(due, slices.Chunk(b.machines, pruneBatch))
		}
	}
	return due
}

// store writes the contacts that the store lags behind.
func (c *contacts) store(ctx context.Context) error {
	if c.state.replica.Clock().MayLead() != nil { // a wrong clock would replace true times with wrong ones
		return nil
	}
	all := c.snapshot(c.state.rows)
	resolution := c.resolution()
	recovered := c.state.recovered()
	due := dueBatches(c.state.rows, all, resolution, recovered)
	for _, machines := range due {
		if backlogged(c.state.rows) {
			return nil
		}
		if err := c.state.rows.Change(ctx, func(tx *rows.Tx) error {
			tx.Share = shareOfJoins // a full store must not make its machines look stale
			for _, e := range machines {
				if lagOf(tx, e, all[e], recovered) >= resolution/3 { // another replica may have stored one meanwhile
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
