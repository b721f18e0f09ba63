package rows

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
)

// inline is the number of the shard that holds the inline entries in memory.
const inline = -1

// row is immutable once it is indexed. It stays encoded, which takes less memory and lets readers own what they get.
type row struct {
	store.Row
	attributes
	sum     [sha256.Size]byte
	shard   int16
	indexed bool // attributes is set
}

// newRow returns a row whose sum covers its key and value.
func newRow(shard int, r store.Row) *row {
	text := binary.AppendUvarint(make([]byte, 0, r.Size()), uint64(len(r.Key)))
	return &row{Row: r, shard: int16(shard), sum: sha256.Sum256(append(append(text, r.Key...), r.Value...))}
}

func (r *row) expired(unixMilli int64) bool { return r.expires != 0 && r.expires <= unixMilli }

// shard is an immutable set of rows. The zero value has none.
type shard struct {
	rows   []*row // sorted by key
	size   int
	digest [sha256.Size]byte // of the sums of rows
}

func newShard(rows []*row) shard {
	s := shard{rows: rows}
	h := sha256.New()
	for _, r := range rows {
		s.size += r.Size()
		h.Write(r.sum[:])
	}
	h.Sum(s.digest[:0])
	return s
}

func (s shard) matches(want document.Shard) bool { return bytes.Equal(s.digest[:], want.Digest) }

func (s shard) search(key string) (int, bool) {
	return slices.BinarySearchFunc(s.rows, key, func(r *row, key string) int { return strings.Compare(r.Key, key) })
}

// rowFor returns the shard's own row if it equals r, so that it is neither indexed again nor reported as changed.
func (s shard) rowFor(number int, r store.Row) *row {
	if i, ok := s.search(r.Key); ok && bytes.Equal(s.rows[i].Value, r.Value) {
		return s.rows[i]
	}
	return newRow(number, r)
}

func sortRows(rows []store.Row) {
	slices.SortFunc(rows, func(a, b store.Row) int { return strings.Compare(a.Key, b.Key) })
}

// with returns a copy of the shard with the changes applied. A change without a value deletes its row. It sorts changes
// in place.
func (s shard) with(number int, changes []store.Row) shard {
	sortRows(changes)
	rows := make([]*row, 0, len(s.rows)+len(changes))
	done := 0
	for _, c := range changes {
		i, found := s.search(c.Key)
		rows = append(rows, s.rows[min(done, i):i]...)
		if done = i; found {
			done++
		}
		if c.Value != nil {
			rows = append(rows, s.rowFor(number, c))
		}
	}
	return newShard(append(rows, s.rows[done:]...))
}

// replaced returns a shard that has exactly the given rows, and reuses those of s that are equal. It sorts all in
// place.
func (s shard) replaced(number int, all []store.Row) shard {
	sortRows(all)
	return newShard(collect.Map(all, func(r store.Row) *row { return s.rowFor(number, r) }))
}

func (s shard) plain() []store.Row {
	rows := make([]store.Row, len(s.rows))
	for i, r := range s.rows {
		rows[i] = r.Row
	}
	return rows
}

// index sets the attributes of new rows. The shard has been authenticated.
func (s shard) index() (err error) {
	for _, r := range s.rows {
		if r.indexed {
			continue
		}
		attributesOf := indexers[prefixOf(r.Key)]
		if attributesOf == nil {
			return fmt.Errorf("entry %.160q is of an unknown kind: use a newer binary", r.Key)
		}
		r.attributes, err = attributesOf(r.Value)
		if err != nil {
			return fmt.Errorf("entry %.160q: %w", r.Key, err)
		}
		r.indexed = true
	}
	return nil
}

// pendingOf returns a document's pending changes by shard.
func pendingOf(d *document.Document) map[int][]store.Row {
	pending := map[int][]store.Row{}
	if d.Rows != nil {
		for _, c := range d.Rows.Pending {
			pending[c.Shard] = append(pending[c.Shard], store.Row{Key: c.Key, Value: c.Value})
		}
	}
	return pending
}

// mismatchError means that the store's rows are not those that the document authenticates.
type mismatchError struct {
	shard   int
	version uint64
}

func (e mismatchError) Error() string {
	return fmt.Sprintf("shard %d of the machines and registrations does not match version %d of the authority "+
		"document: rows in the store were changed, deleted or rolled back. A running leader repairs them; otherwise "+
		"use `chancery state import EXPORT --as NAME --confirm TRUST-DOMAIN`", e.shard, e.version)
}

func (mismatchError) Is(target error) bool { return target == replica.ErrRolledBack }

// loader reads and authenticates shards.
type loader struct {
	store store.Rows
	// known holds the last authentic form of each shard. It outlives a failed load, so that a reader that follows a
	// busy writer only repeats the shards that changed.
	known map[int]shard
}

// load returns the shards of a document. It calls the store only for those whose changes it has missed. current holds
// the shards in use, if any.
func (l *loader) load(ctx context.Context, d *document.Document, current map[int]shard) (map[int]shard, error) {
	if d.Rows == nil {
		all, err := d.InlineRows()
		if err != nil {
			return nil, err
		}
		clear(l.known)
		return map[int]shard{inline: current[inline].replaced(inline, all)}, nil
	}
	shards := make(map[int]shard, len(d.Rows.Shards))
	pending := pendingOf(d)
	for number := range l.known {
		if _, listed := d.Rows.Shards[number]; !listed {
			delete(l.known, number)
		}
	}
	var mismatch error
	for number, want := range d.Rows.Shards {
		var s shard
		// A shard in memory may already match, as it is or with the pending changes applied.
		for _, candidate := range []shard{current[number], l.known[number]} {
			if s = candidate; !s.matches(want) {
				s = s.with(number, pending[number])
			}
			if s.matches(want) {
				break
			}
		}
		if !s.matches(want) {
			var err error
			if s, err = l.read(ctx, number, want, s, pending[number]); err != nil {
				return nil, err
			}
		}
		if !s.matches(want) {
			mismatch = mismatchError{number, d.Version}
			continue
		}
		shards[number] = s
		l.known[number] = s
	}
	return shards, mismatch
}

// read returns a stored shard with its pending changes, not yet authenticated. It shares equal rows with old.
func (l *loader) read(
	ctx context.Context, number int, want document.Shard, old shard, pending []store.Row,
) (_ shard, err error) {
	var stored []store.Row
	if want.Stamp != "" {
		if stored, err = l.store.LoadShard(ctx, number); err != nil {
			return shard{}, err
		}
	}
	return old.replaced(number, stored).with(number, pending), nil
}
