package rows

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
)

const (
	// checkEvery is how often the leader compares one stored shard with the document.
	checkEvery = 15 * time.Second
	// retryAfter is the pause after a failure.
	retryAfter = 2 * time.Second
)

// Run moves entries from the document to the store's rows and repairs damaged shards, while this replica is the leader
// and until ctx is canceled.
func (t *Table) Run(ctx context.Context) error {
	failure := task.Failure{
		Logger: t.config.Logger, EachReason: true, Recovered: "machines and registrations are in the store's rows",
		Message: "cannot move machines and registrations from the authority document to the store's rows yet; retrying",
	}
	loop := task.Loop{
		Changed: task.Signals{t.config.Replica.NextDocument},
		Retry:   backoff.Backoff{Initial: retryAfter, Max: retryAfter}, StrictRetry: true,
	}
	checked := -1
	nextCheck := time.Now().Add(checkEvery)
	return loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if !time.Now().Before(nextCheck) {
			nextCheck = time.Now().Add(checkEvery)
			if t.config.Replica.IsLeader() {
				checked = t.checkNext(ctx, checked)
			}
		}
		err := task.ErrIdle
		if t.due() && t.config.Replica.IsLeader() {
			err = t.Flush(ctx)
		}
		if !errors.Is(err, store.ErrConflict) {
			failure.Record(ctx, err)
		}
		return time.Until(nextCheck), err
	})
}

// due reports whether the document holds more than a few entries or pending changes.
func (t *Table) due() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	d := t.state.doc
	if d.Rows == nil {
		return len(t.state.byKey) > fewRows || t.state.size > fewBytes
	}
	return len(d.Rows.Pending) > fewRows || backlog(d) > fewBytes
}

// Flush moves all entries and pending changes from the document to the store's rows. Run calls it when it is due.
func (t *Table) Flush(ctx context.Context) error {
	if d := t.Document(); d.Rows == nil {
		if err := t.loader.store.PrepareRows(ctx); err != nil {
			return err
		}
		if err := t.config.Replica.Change(ctx, func(next *document.Document) error {
			if next.Rows != nil {
				return replica.ErrUnchanged
			}
			return move(next)
		}); err != nil {
			return err
		}
	}
	return t.write(ctx, slices.Sorted(maps.Keys(pendingOf(t.Document()))), false)
}

// write stores shards and removes their pending changes. With whole, it rewrites each shard in full. It reads the
// shards' stamps, then confirms that its document is the newest, and then writes only where a stamp is unchanged. That
// order keeps a paused writer from replacing a shard with an older one.
func (t *Table) write(ctx context.Context, numbers []int, whole bool) error {
	stamps, err := readStamps(ctx, t.loader.store, numbers)
	if err == nil {
		err = t.config.Replica.Confirm(ctx)
	}
	if err != nil {
		return err
	}
	d, shards := t.snapshot()
	pending := pendingOf(d)
	written := map[int]string{}
	for _, number := range numbers {
		s, listed := shards[number]
		if !listed {
			continue
		}
		w := store.ShardWrite{Shard: number, Stamp: stamps[number], Rows: s.plain()}
		// If the store has the shard as the document last recorded it, the pending changes are enough.
		if !whole && w.Stamp != "" && w.Stamp == d.Rows.Shards[number].Stamp {
			w.Changes = pending[number]
		}
		if written[number], err = t.loader.store.WriteShard(ctx, w); err != nil {
			return err
		}
	}
	return t.config.Replica.Change(ctx, func(next *document.Document) error { return trim(next, d, written) })
}

func readStamps(ctx context.Context, rows store.Rows, numbers []int) (stamps map[int]string, err error) {
	stamps = map[int]string{}
	for _, number := range numbers {
		if stamps[number], err = rows.ShardStamp(ctx, number); err != nil {
			return nil, err
		}
	}
	return stamps, nil
}

// trim records in next that shards were written as of the document d, with these stamps. It removes the pending changes
// that those writes included, and the shards that are now empty.
func trim(next, d *document.Document, stamps map[int]string) error {
	if next.Rows == nil || !document.SameEpoch(next.Version, d.Version) {
		return replica.ErrUnchanged
	}
	done := map[int]bool{}
	for number, stamp := range stamps {
		// Otherwise another writer has recorded its own write.
		if s, listed := next.Rows.Shards[number]; listed && s.Stamp == d.Rows.Shards[number].Stamp {
			next.Rows.Shards[number] = document.Shard{Digest: s.Digest, Stamp: stamp}
			done[number] = true
		}
	}
	if len(done) == 0 {
		return replica.ErrUnchanged
	}
	next.Rows.Pending = slices.DeleteFunc(next.Rows.Pending,
		func(c document.RowChange) bool { return done[c.Shard] && c.Version <= d.Version })
	pending := pendingOf(next)
	empty := newShard(nil)
	maps.DeleteFunc(next.Rows.Shards,
		func(number int, s document.Shard) bool { return empty.matches(s) && pending[number] == nil })
	return nil
}

// checkNext checks the shard that follows the last one checked, and returns its number. Running replicas rarely read
// the store's rows, so damage would otherwise appear only when one starts.
func (t *Table) checkNext(ctx context.Context, last int) int {
	d, shards := t.snapshot()
	if d.Rows == nil || len(shards) == 0 {
		return last
	}
	numbers := slices.Sorted(maps.Keys(shards))
	i, _ := slices.BinarySearch(numbers, last+1)
	number := numbers[i%len(numbers)]
	want := d.Rows.Shards[number]
	stored, err := t.loader.read(ctx, number, want, shards[number], pendingOf(d)[number])
	if err == nil && stored.matches(want) {
		return number
	}
	if err != nil && t.config.Replica.Confirm(ctx) != nil { // the replica reports an outage of the store
		return number
	}
	log := t.config.Logger.With("shard", number)
	if err != nil {
		log = log.With("read_error", err.Error())
	}
	if err := t.write(ctx, []int{number}, true); err == nil {
		log.Error("stored machines or registrations did not match the authority document, and were repaired; find " +
			"out what else writes to the store")
	} else if ctx.Err() == nil {
		log.Error("stored machines or registrations do not match the authority document; run `chancery state "+
			"export -o FILE` before you stop this server", "reason", err.Error())
	}
	return number
}
