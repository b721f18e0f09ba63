package rows

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/collect"
)

// Config configures a Table.
type Config struct {
	Replica *replica.Replica
	Store   store.Document // the replica's
	Logger  *slog.Logger
}

// Reader is a set of entries that a Kind can read: a Table, a Tx, or the argument of Table.Read.
type Reader interface {
	// Document returns the document that the entries belong to. Callers must not change it.
	Document() *document.Document

	get(key string) *row
	// each visits the rows that have any of the tags or, without tags, all rows with the prefix.
	each(prefix string, tags []Tag, visit func(*row))
}

// Table is a replica's copy of the entries. It is safe for concurrent use.
type Table struct {
	config Config
	limit  int    // see store.DocumentLimit
	loader loader // guarded by the replica's change lock

	mu       sync.RWMutex // guards the rest; state changes only under the change lock too
	state    state
	watchers []func(*document.Document, []Changed)
}

// state is one version of the entries, with their indexes.
type state struct {
	doc    *document.Document
	shards map[int]shard // never changed in place
	byKey  map[string]*row
	byTag  map[Tag][]*row
	counts map[string]int // by prefix
	size   int
}

// Open loads and authenticates the entries, and keeps them in step with the replica's document from then on.
func Open(ctx context.Context, c Config) (*Table, error) {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	t := &Table{
		config: c, limit: store.DocumentLimit(c.Store), loader: loader{store.RowsOf(c.Store), map[int]shard{}},
		state: state{byKey: map[string]*row{}, byTag: map[Tag][]*row{}, counts: map[string]int{}},
	}
	if err := c.Replica.Attach(ctx, t.prepare); err != nil {
		return nil, err
	}
	return t, nil
}

// prepare loads and indexes the shards of a document. It returns the function that puts them to use and tells the
// watchers, as replica.Follower requires.
func (t *Table) prepare(ctx context.Context, d *document.Document) (adopt func(), err error) {
	shards, err := t.loader.load(ctx, d, t.state.shards)
	if err != nil {
		return nil, err
	}
	var removed, added []*row
	for number, old := range t.state.shards {
		removed = appendMissing(removed, old, shards[number])
	}
	for number, s := range shards {
		before := len(added)
		if added = appendMissing(added, s, t.state.shards[number]); len(added) > before {
			if err := s.index(); err != nil {
				return nil, err
			}
		}
	}
	return func() {
		if old := t.state.doc; old != nil && old.Rows == nil && d.Rows != nil {
			t.config.Logger.Info("machines and registrations moved to rows")
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		t.state.doc = d
		t.state.shards = shards
		t.state.update(removed, added)
		if len(t.watchers) == 0 {
			return
		}
		changes := collect.Map(slices.Concat(removed, added), func(r *row) Changed { return Changed{r.Key, r.tags} })
		for _, f := range t.watchers {
			f(d, changes)
		}
	}, nil
}

// appendMissing appends the rows of a that b does not share. It compares pointers, because an unchanged row is reused.
func appendMissing(to []*row, a, b shard) []*row {
	if len(a.rows) == len(b.rows) && (len(a.rows) == 0 || &a.rows[0] == &b.rows[0]) {
		return to
	}
	others := b.rows
	for _, r := range a.rows {
		for len(others) > 0 && others[0] != r && others[0].Key < r.Key {
			others = others[1:]
		}
		if len(others) > 0 && others[0] == r {
			others = others[1:]
		} else {
			to = append(to, r)
		}
	}
	return to
}

// update applies removed and added rows to the indexes.
func (s *state) update(removed, added []*row) {
	gone := map[Tag][]*row{}
	for _, r := range removed {
		delete(s.byKey, r.Key)
		s.counts[prefixOf(r.Key)]--
		s.size -= r.Size()
		for _, tag := range r.tags {
			gone[tag] = append(gone[tag], r)
		}
	}
	for tag, rows := range gone {
		isGone := func(r *row) bool { return slices.Contains(rows, r) }
		if len(rows) > 32 { // a lookup is then faster than a scan
			isGone = func(r *row) bool { return s.byKey[r.Key] == nil }
		}
		s.byTag[tag] = slices.DeleteFunc(s.byTag[tag], isGone)
		if len(s.byTag[tag]) == 0 {
			delete(s.byTag, tag)
		}
	}
	for _, r := range added {
		s.byKey[r.Key] = r
		s.counts[prefixOf(r.Key)]++
		s.size += r.Size()
		for _, tag := range r.tags {
			s.byTag[tag] = append(s.byTag[tag], r)
		}
	}
}

func (s *state) Document() *document.Document { return s.doc }

func (s *state) get(key string) *row { return s.byKey[key] }

func (s *state) each(prefix string, tags []Tag, visit func(*row)) {
	for _, tag := range tags {
		for _, r := range s.byTag[tag] {
			visit(r)
		}
	}
	if len(tags) > 0 {
		return
	}
	for _, shard := range s.shards {
		first, _ := shard.search(prefix)
		for _, r := range shard.rows[first:] {
			if !strings.HasPrefix(r.Key, prefix) {
				break
			}
			visit(r)
		}
	}
}

// Read calls f with one version of the entries. f must not block, use the table or keep the reader.
func (t *Table) Read(f func(Reader)) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	f(&t.state)
}

// Document returns the document that the entries in use belong to.
func (t *Table) Document() *document.Document {
	d, _ := t.snapshot()
	return d
}

func (t *Table) snapshot() (*document.Document, map[int]shard) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.doc, t.state.shards
}

func (t *Table) get(key string) *row {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.state.get(key)
}

func (t *Table) each(prefix string, tags []Tag, visit func(*row)) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	t.state.each(prefix, tags, visit)
}

// Changed is an entry that was added or removed; see Kind.Is. A replaced entry is reported as both.
type Changed struct {
	key  string
	Tags []Tag
}

// OnChange adds a function that is called with each newly adopted document and the entries that differ from the
// previous one. No reader runs meanwhile, so f must not block or use the table.
func (t *Table) OnChange(f func(*document.Document, []Changed)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.watchers = append(t.watchers, f)
}

// Usage returns the size of all entries and its current limit, in bytes. The limit is lower while they are inline.
func (t *Table) Usage() (used, limit int64) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.state.doc.Rows == nil {
		return int64(t.state.size), int64(t.limit)
	}
	return int64(t.state.size), MaxBytes
}

// Backlog returns the size of the pending changes, and the size above which no entries can be added, in bytes.
func (t *Table) Backlog() (used, limit int64) { return int64(backlog(t.Document())), int64(t.limit) }

func backlog(d *document.Document) (size int) {
	if d.Rows != nil {
		for _, c := range d.Rows.Pending {
			size += store.Row{Key: c.Key, Value: c.Value}.Size()
		}
	}
	return size
}
