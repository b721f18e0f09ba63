package rows

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
)

// A change stores its entries in the document first: in its maps while there are few (inline), and otherwise as pending
// changes. The leader later flushes the pending changes to the store's shards.

const (
	// MaxBytes limits all entries together. The shards have a fifth more room, for Tx.Share and for their gaps.
	MaxBytes = 80 << 20
	// maxRow limits one entry.
	maxRow = 128 << 10
	// The document holds this many entries or pending changes before they move to the store's rows.
	fewRows, fewBytes = 32, 16 << 10
	// changeRooms is the size of the largest change, as a multiple of store.DocumentLimit.
	changeRooms = 2
)

// ErrFull means that a change was refused for lack of room.
var ErrFull = errors.New("the limit for machines, join tokens and registrations is reached")

// ErrTooLarge means that a change exceeds what the store takes at once.
var ErrTooLarge = errors.New("the change is too large")

// Tx is a change in progress. Reading it includes its own writes.
type Tx struct {
	// Share is the percentage of the limit up to which this change may grow the entries. It starts as 100, and may be
	// at most 110.
	Share int

	base   Reader
	next   *document.Document
	writes map[string]*row // nil deletes
	tagged map[Tag][]*row  // what was written, including rows that were replaced since
	err    error
}

// Document returns the version that the change will become.
func (tx *Tx) Document() *document.Document { return tx.next }

func (tx *Tx) set(key string, r *row) {
	tx.writes[key] = r
	if r != nil {
		for _, tag := range r.tags {
			tx.tagged[tag] = append(tx.tagged[tag], r)
		}
	}
}

func (tx *Tx) get(key string) *row {
	if r, written := tx.writes[key]; written {
		return r
	}
	return tx.base.get(key)
}

func (tx *Tx) each(prefix string, tags []Tag, visit func(*row)) {
	tx.base.each(prefix, tags, func(r *row) {
		if _, written := tx.writes[r.Key]; !written {
			visit(r)
		}
	})
	for _, tag := range tags {
		for _, r := range tx.tagged[tag] {
			if tx.writes[r.Key] == r {
				visit(r)
			}
		}
	}
	if len(tags) > 0 {
		return
	}
	for key, r := range tx.writes {
		if r != nil && strings.HasPrefix(key, prefix) {
			visit(r)
		}
	}
}

// Change calls f with the newest entries and stores all its writes or none. After a conflict f runs again, so it must
// have no other effects. If it changes no entry, nothing is stored.
func (t *Table) Change(ctx context.Context, f func(*Tx) error) error {
	return t.config.Replica.Change(ctx, func(next *document.Document) error { return t.apply(ctx, next, f) })
}

// errTried abandons a change that would have been stored.
var errTried = errors.New("the change was only tried")

// Try runs f and checks its writes against the same limits as Change, but stores nothing.
func (t *Table) Try(ctx context.Context, f func(*Tx) error) error {
	err := t.config.Replica.Change(ctx, func(next *document.Document) error {
		return cmp.Or(t.apply(ctx, next, f), errTried)
	})
	if errors.Is(err, errTried) {
		return nil
	}
	return err
}

// apply puts the writes of f into the next document.
func (t *Table) apply(ctx context.Context, next *document.Document, f func(*Tx) error) error {
	limit := LimitOf(ctx)
	base := within(&t.state, limit)
	tx := &Tx{Share: 100, base: base, next: next, writes: map[string]*row{}, tagged: map[Tag][]*row{}}
	if err := cmp.Or(f(tx), tx.err); err != nil {
		return err
	}
	if limit != nil {
		return t.commitWithin(ctx, tx, limit)
	}
	return t.commit(ctx, tx)
}

// commit puts the writes of tx into its document. The caller holds the change lock.
func (t *Table) commit(ctx context.Context, tx *Tx) error {
	var changes []store.Row
	next := tx.next
	count := len(t.state.byKey)
	size := t.state.size
	written := 0
	for _, key := range slices.Sorted(maps.Keys(tx.writes)) {
		old := t.state.byKey[key]
		r := tx.writes[key]
		change := store.Row{Key: key}
		if (old == nil && r == nil) || (old != nil && r != nil && slices.Equal(old.Value, r.Value)) {
			continue
		}
		if old != nil {
			count--
			size -= old.Size()
		}
		if r != nil {
			change = r.Row
			count++
			size += r.Size()
		}
		if change.Size() > maxRow {
			return fmt.Errorf("entry %.160q has %d bytes; the limit is %d", key, change.Size(), maxRow)
		}
		changes = append(changes, change)
		written += change.Size()
	}
	grows := size > t.state.size
	switch {
	case len(changes) == 0:
		return replica.ErrUnchanged
	case written > changeRooms*t.limit:
		return fmt.Errorf("%w: it has %d KiB, and the limit for one change in this store is %d KiB; split it",
			ErrTooLarge, written>>10, changeRooms*t.limit>>10)
	case grows && size > MaxBytes/100*tx.Share:
		return fmt.Errorf("%w: they take %d of %d MiB; remove unused ones", ErrFull, t.state.size>>20, MaxBytes>>20)
	case grows && backlog(next) > t.limit:
		return fmt.Errorf("%d KiB of earlier changes have not been written to the store's rows; try again, and see "+
			"the leader's log if this lasts", backlog(next)>>10)
	case next.Rows != nil:
		return record(next, t.state.shards, t.state.byKey, changes)
	}
	// The entries are inline. They move to rows once there are many, if the store can hold rows.
	for _, c := range changes {
		if err := next.SetInline(c); err != nil {
			return err
		}
	}
	if count <= fewRows && size <= fewBytes {
		return nil
	}
	why := t.loader.store.PrepareRows(ctx)
	if why == nil {
		return move(next)
	}
	if grows && size > t.limit/100*tx.Share {
		return fmt.Errorf("%w: they take %d of the %d KiB that the authority document has for them, and cannot "+
			"move to rows: %v", ErrFull, t.state.size>>10, t.limit>>10, why)
	}
	return nil
}

// move turns a document's inline entries into pending changes.
func move(d *document.Document) error {
	all, err := d.InlineRows()
	if err != nil {
		return err
	}
	sortRows(all)
	d.ClearInline()
	d.Rows = new(document.Rows)
	return record(d, nil, nil, all)
}

// record adds changes to a document's pending ones, and updates its digests. shards and byKey are its current rows.
func record(d *document.Document, shards map[int]shard, byKey map[string]*row, changes []store.Row) error {
	var sizes [store.MaxShards]int
	for number, s := range shards {
		sizes[number] = s.size
	}
	byShard := map[int][]store.Row{}
	current := 0 // the shard that got the last row
	if n := len(d.Rows.Pending); n > 0 {
		current = d.Rows.Pending[n-1].Shard
	}
	for _, c := range changes {
		// A row stays in its shard if it still fits. Otherwise it is deleted there, and placed like a new row.
		if old := byKey[c.Key]; old != nil {
			number := int(old.shard)
			sizes[number] -= old.Size()
			if c.Value != nil && sizes[number]+c.Size() <= store.MaxShard {
				byShard[number] = append(byShard[number], c)
				sizes[number] += c.Size()
				continue
			}
			byShard[number] = append(byShard[number], store.Row{Key: c.Key})
		}
		if c.Value == nil {
			continue
		}
		if current = chooseShard(&sizes, current, c.Size()); current < 0 {
			return fmt.Errorf("%w: no shard has room; remove unused ones", ErrFull)
		}
		byShard[current] = append(byShard[current], c)
		sizes[current] += c.Size()
	}
	if d.Rows.Shards == nil {
		d.Rows.Shards = map[int]document.Shard{}
	}
	for _, number := range slices.Sorted(maps.Keys(byShard)) {
		changes := byShard[number]
		s := shards[number].with(number, changes)
		d.Rows.Shards[number] = document.Shard{Digest: s.digest[:], Stamp: d.Rows.Shards[number].Stamp}
		d.Rows.Pending = slices.DeleteFunc(d.Rows.Pending, func(p document.RowChange) bool {
			_, replaced := slices.BinarySearchFunc(changes, p.Key,
				func(c store.Row, key string) int { return strings.Compare(c.Key, key) })
			return p.Shard == number && replaced
		})
		for _, c := range changes {
			d.Rows.Pending = append(d.Rows.Pending,
				document.RowChange{Shard: number, Key: c.Key, Version: d.Version, Value: c.Value})
		}
	}
	return nil
}

// fillTo is the size up to which a shard takes new rows. The rest lets its rows grow in place.
const fillTo = store.MaxShard - store.MaxShard/16

// chooseShard returns the shard for a new row, or -1. It prefers the current one, then one that is in use and has room
// for a batch, then an unused one.
func chooseShard(sizes *[store.MaxShards]int, current, size int) int {
	if sizes[current] > 0 && sizes[current]+size <= fillTo {
		return current
	}
	for _, fits := range []func(used int) bool{
		func(used int) bool { return used > 0 && used+size+fewBytes <= fillTo },
		func(used int) bool { return used == 0 },
		func(used int) bool { return used+size <= store.MaxShard },
	} {
		if i := slices.IndexFunc(sizes[:], fits); i >= 0 {
			return i
		}
	}
	return -1
}
