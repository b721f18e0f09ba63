package rows

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
)

// Stored is a store's document with its entries.
type Stored struct {
	Data     []byte // the document's stored form
	Document *document.Document
	Rows     []store.Row // nil if the entries are inline
}

// Load reads and authenticates a store's document and entries without a replica. Servers may be changing them. If only
// the rows are damaged, it returns the document too, and an error that wraps replica.ErrRolledBack.
func Load(ctx context.Context, st store.Document, s *keys.Sealer) (*Stored, error) {
	data, version, err := st.Load(ctx)
	if err != nil {
		return nil, err
	}
	d, err := document.Decode(data, version, s)
	if err != nil {
		return nil, err
	}
	return LoadFor(ctx, st, s, data, d)
}

// LoadFor reads and authenticates the entries of a document that the caller has read already. If a server changes them
// meanwhile, the result has a newer document.
func LoadFor(
	ctx context.Context, st store.Document, s *keys.Sealer, data []byte, d *document.Document,
) (*Stored, error) {
	l := loader{store.RowsOf(st), map[int]shard{}}
	for range 30 {
		stored := &Stored{Data: data, Document: d}
		if d.Rows == nil {
			return stored, nil
		}
		shards, mismatch := l.load(ctx, d, nil)
		if mismatch == nil {
			stored.Rows = allRows(shards)
			return stored, nil
		} else if !errors.Is(mismatch, replica.ErrRolledBack) {
			return nil, mismatch
		}
		next, version, err := st.Load(ctx)
		if err != nil {
			return nil, err
		} else if version == d.Version {
			return stored, mismatch
		}
		if d, err = document.Decode(next, version, s); err != nil {
			return nil, err
		}
		data = next
	}
	return nil, errors.New("the state changed during every attempt to read it; try again")
}

func allRows(shards map[int]shard) (all []store.Row) {
	for _, number := range slices.Sorted(maps.Keys(shards)) {
		all = append(all, shards[number].plain()...)
	}
	return all
}

// Inline returns the document with all entries in its maps, as an export has them.
func (s *Stored) Inline() (*document.Document, error) {
	if s.Document.Rows == nil {
		return s.Document, nil
	}
	return s.Document.WithInline(s.Rows)
}

// Export creates an export.
func (s *Stored) Export(sealer *keys.Sealer, replica string, now time.Time) (out []byte, err error) {
	if d := s.Document; d.Rows == nil {
		out, _, err = document.MakeExport(s.Data, d.Version, sealer, replica, document.ExportFromStore, now)
	} else {
		out, _, err = document.MakeExportWithRows(d, s.Rows, sealer, replica, document.ExportFromStore, now)
	}
	return out, err
}

// Export creates an export of the version in use, from memory.
func (t *Table) Export(s *keys.Sealer, source document.ExportSource, now time.Time) ([]byte, error) {
	d, shards := t.snapshot()
	out, _, err := document.MakeExportWithRows(d, allRows(shards), s, t.config.Replica.ReplicaName(), source, now)
	return out, err
}

// Stage prepares a restore of next, whose entries are inline, over current, the stored document or nil. It returns the
// document to store by compare-and-swap. Entries stay inline if they fit, which needs no rows in the store. Otherwise
// Stage writes them to shards that current does not use, which leaves the stored state intact.
func Stage(ctx context.Context, st store.Document, next, current *document.Document) (*document.Document, error) {
	parts, numbers, err := plan(st, next, current)
	if parts == nil {
		return next, err
	}
	rows := store.RowsOf(st)
	if err := rows.PrepareRows(ctx); err != nil {
		return nil, err
	}
	stamps, err := readStamps(ctx, rows, numbers)
	if err != nil {
		return nil, err
	}
	// As in a flush, the stored document is confirmed after the stamps are read and before any shard is written.
	switch _, version, err := st.Load(ctx); {
	case err != nil && (current != nil || !errors.Is(err, store.ErrMissing)):
		return nil, err
	case err == nil && (current == nil || version != current.Version):
		return nil, store.ErrConflict
	}
	staged := *next
	staged.ClearInline()
	staged.Rows = &document.Rows{Shards: map[int]document.Shard{}}
	for i, number := range numbers {
		stamp, err := rows.WriteShard(ctx, store.ShardWrite{Shard: number, Stamp: stamps[number], Rows: parts[i]})
		if err != nil {
			return nil, err
		}
		s := shard{}.replaced(number, parts[i])
		staged.Rows.Shards[number] = document.Shard{Digest: s.digest[:], Stamp: stamp}
	}
	return &staged, nil
}

// CheckStage returns the error with which Stage would refuse a restore for lack of room. It does not call the store.
func CheckStage(st store.Document, next, current *document.Document) error {
	_, _, err := plan(st, next, current)
	return err
}

// plan splits the entries of next into parts, and returns a free shard for each. It returns none if they fit inline.
func plan(st store.Document, next, current *document.Document) (parts [][]store.Row, numbers []int, err error) {
	all, err := next.InlineRows()
	if err != nil {
		return nil, nil, err
	}
	sortRows(all)
	total := 0
	size := fillTo // so that the first row starts a part
	for _, r := range all {
		if size+r.Size() > fillTo {
			parts = append(parts, nil)
			size = 0
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], r)
		size += r.Size()
		total += r.Size()
	}
	if total <= store.DocumentLimit(st) {
		return nil, nil, nil
	}
	for number := range store.MaxShards {
		if current == nil || current.Rows == nil || current.Rows.Shards[number].Digest == nil {
			numbers = append(numbers, number)
		}
	}
	if len(numbers) < len(parts) {
		return nil, nil, fmt.Errorf("the export needs %d shards, and %d are free beside the stored state; export "+
			"that state, and restore into an empty store", len(parts), len(numbers))
	}
	return parts, numbers[:len(parts)], nil
}
