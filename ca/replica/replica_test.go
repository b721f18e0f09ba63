package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var td = must(trust.ParseDomain("cluster.local"))

// sharedStore is one store for several replicas. They share one database handle, which is safe for concurrent
// use.
type sharedStore struct {
	t      testing.TB
	dir    string
	store  store.Store
	sealer *keys.Sealer
}

func newSharedStore(t testing.TB) *sharedStore {
	t.Helper()
	dir := t.TempDir()
	st := must(store.CreateSQLite(t.Context(), filepath.Join(dir, "state.db")))
	t.Cleanup(func() { st.Close() })
	w := &sharedStore{t, dir, st, must(keys.CreateSealer(filepath.Join(dir, "state.key")))}
	doc := document.New()
	doc.State(td)
	if err := st.Create(t.Context(), doc.Version, must(doc.Encode(w.sealer))); err != nil {
		t.Fatal(err)
	}
	return w
}

// config returns the config of a replica without an issuance log.
func (w *sharedStore) config(name string) Config {
	return Config{Name: name, Domain: td, Store: w.store, Sealer: w.sealer, MarkFile: filepath.Join(w.dir, name+".mark"), Logger: slog.New(slog.NewTextHandler(w.t.Output(), nil))}
}

func (w *sharedStore) open(c Config) *Replica {
	w.t.Helper()
	h, err := Open(w.t.Context(), c)
	if err != nil {
		w.t.Fatal(err)
	}
	return h
}

// count is a document change that increments CRLNumber, which these tests use as a counter.
func count(next *document.Document) error {
	next.State(td).CRLNumber++
	return nil
}

// stored returns the document in the store, decoded and raw.
func (w *sharedStore) stored() (*document.Document, []byte) {
	w.t.Helper()
	data, version, err := w.store.Load(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return must(document.Decode(data, version, w.sealer)), data
}

// history wraps a store and keeps every document written, so that a test can check that the versions are linear.
type history struct {
	store.Store
	mu   sync.Mutex // guards data
	data [][]byte
}

func (h *history) Replace(ctx context.Context, old, next uint64, data []byte) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	err := h.Store.Replace(ctx, old, next, data)
	if err == nil {
		h.data = append(h.data, bytes.Clone(data))
	}
	return err
}

// linear fails the test unless each version follows the one before.
func (h *history) linear(t testing.TB, first []byte, s *keys.Sealer, version uint64) {
	t.Helper()
	last := first
	for _, data := range h.data {
		version++
		d, err := document.Decode(data, version, s)
		if err != nil {
			t.Fatal(err)
		}
		if d.Previous != document.Hash(last) {
			t.Errorf("version %d does not follow the one before", version)
		}
		last = data
	}
}

// TestNothingIsLostWhenSeveralChange checks that concurrent changes by several replicas are all applied, in a linear
// version history.
func TestNothingIsLostWhenSeveralChange(t *testing.T) {
	w := newSharedStore(t)
	h := &history{Store: w.store}
	_, first := w.stored()
	w.store = h
	const replicas, each = 4, 15
	var wg sync.WaitGroup
	for i := range replicas {
		own := w.open(w.config(fmt.Sprintf("r%d", i)))
		wg.Go(func() {
			for range each {
				if err := own.Change(t.Context(), count); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	doc, _ := w.stored()
	if n := doc.State(td).CRLNumber; n != replicas*each {
		t.Errorf("%d of %d changes are there", n, replicas*each)
	}
	if len(doc.Live()) != replicas || doc.Version != 1+replicas+replicas*each {
		t.Errorf("version %d, replicas %+v", doc.Version, doc.Logs)
	}
	h.linear(t, first, w.sealer, 1)
}

// overtakenStore runs a function once, between reading a document and returning it.
type overtakenStore struct {
	store.Store
	after func()
}

func (s *overtakenStore) Load(ctx context.Context) ([]byte, uint64, error) {
	if after := s.after; after != nil {
		s.after = nil
		defer after()
	}
	return s.Store.Load(ctx)
}

// TestNoWriteOvertakesAConfirmation checks that the replica's own write cannot make a document that was just read look
// like a rollback.
func TestNoWriteOvertakesAConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		overtaken := &overtakenStore{Store: w.store}
		w.store = overtaken
		a := w.open(w.config("a"))
		written := make(chan error, 1)
		overtaken.after = func() {
			go func() { written <- a.Change(t.Context(), count) }()
			synctest.Wait()
		}
		if err := errors.Join(a.Confirm(t.Context()), <-written); err != nil {
			t.Error(err)
		}
	})
}

// TestChangeSeesTheNewestDocument checks that a change to a stale document is retried on the latest one, and that a
// change that returns an error writes nothing.
func TestChangeSeesTheNewestDocument(t *testing.T) {
	w := newSharedStore(t)
	a := w.open(w.config("a"))
	b := w.open(w.config("b"))
	if err := b.Change(t.Context(), count); err != nil {
		t.Fatal(err)
	}
	var seen []uint64
	if err := a.Change(t.Context(), func(next *document.Document) error {
		seen = append(seen, next.State(td).CRLNumber)
		return count(next)
	}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(seen, []uint64{0, 1}) || a.Document().State(td).CRLNumber != 2 {
		t.Errorf("the change saw %v and left %d", seen, a.Document().State(td).CRLNumber)
	}
	version := a.Document().Version
	no := errors.New("no")
	if err := a.Change(t.Context(), func(*document.Document) error { return no }); !errors.Is(err, no) {
		t.Error(err)
	}
	if err := a.Change(t.Context(), func(*document.Document) error { return ErrUnchanged }); err != nil {
		t.Error(err)
	}
	if doc, _ := w.stored(); doc.Version != version {
		t.Errorf("version %d became %d by changes that change nothing", version, doc.Version)
	}
}

// faulty wraps a store and returns injected errors.
type faulty struct {
	store.Store
	mu      sync.Mutex // guards all below
	load    error
	replace error
	done    bool // Replace applies the change before it returns the error
	after   func()
}

func (f *faulty) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *faulty) Load(ctx context.Context) ([]byte, uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.load != nil {
		return nil, 0, f.load
	}
	return f.Store.Load(ctx)
}

func (f *faulty) Replace(ctx context.Context, old, next uint64, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replace == nil {
		return f.Store.Replace(ctx, old, next, data)
	}
	if f.done {
		if err := f.Store.Replace(ctx, old, next, data); err != nil {
			return err
		}
		if f.after != nil {
			f.after()
		}
	}
	return f.replace
}

// A write that returned an error but was stored is recognized, even if another replica has changed the document since.
// One that was not stored is an error. If the outcome is unknown, the next change determines it.
func TestWriteThatFailedAndHappened(t *testing.T) {
	w := newSharedStore(t)
	b := w.open(w.config("b"))
	f := &faulty{Store: w.store}
	w.store = f
	a := w.open(w.config("a"))
	lost := errors.New("the connection was lost")
	number := func() uint64 { d, _ := w.stored(); return d.State(td).CRLNumber }

	f.set(func() { f.replace = lost })
	if err := a.Change(t.Context(), count); !errors.Is(err, lost) || number() != 0 {
		t.Errorf("what did not happen: %v, %d", err, number())
	}
	f.set(func() { f.done = true })
	if err := a.Change(t.Context(), count); err != nil || number() != 1 {
		t.Errorf("what happened: %v, %d", err, number())
	}
	f.set(func() {
		f.after = func() {
			if err := b.Change(t.Context(), count); err != nil {
				t.Error(err)
			}
		}
	})
	if err := a.Change(t.Context(), count); err != nil || number() != 3 {
		t.Errorf("what happened, before another's change: %v, %d", err, number())
	}
	f.set(func() {
		f.after = func() {
			for range 3 {
				if err := b.Change(t.Context(), count); err != nil {
					t.Error(err)
				}
			}
		}
	})
	if err := a.Change(t.Context(), count); err != nil || number() != 7 {
		t.Errorf("what happened, before several changes of another: %v, %d", err, number())
	}
	f.set(func() {
		f.after = nil
		f.load = lost
	})
	if err := a.Change(t.Context(), count); !errors.Is(err, lost) || !strings.Contains(err.Error(), "the outcome of the write is unknown") || errors.Is(err, store.ErrConflict) {
		t.Errorf("what nobody knows: %v", err)
	}
	f.set(func() {
		f.replace = nil
		f.load = nil
	})
	if err := a.Change(t.Context(), count); err != nil || number() != 8 { // the retry is recognized as already applied
		t.Errorf("the next one: %v, %d", err, number())
	}
	if err := a.Change(t.Context(), count); err != nil || number() != 9 {
		t.Errorf("the one after: %v, %d", err, number())
	}
}

// TestSameChangeUnderOneName checks that when two processes with one replica name make the same change, neither
// mistakes the other's write for its own.
func TestSameChangeUnderOneName(t *testing.T) {
	w := newSharedStore(t)
	before := w.open(w.config("a"))
	after := w.open(w.config("a"))
	for _, h := range []*Replica{before, after} {
		if err := h.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
	}
	if doc, _ := w.stored(); doc.State(td).CRLNumber != 2 {
		t.Errorf("two numbers were taken, and the document has %d", doc.State(td).CRLNumber)
	}
}

// TestFollowsWhatOthersChange checks that a replica loads another's change at once when woken, and otherwise at its
// next poll.
func TestFollowsWhatOthersChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		a := w.open(w.config("a"))
		b := w.open(w.config("b"))
		taken := uint64(0)
		b.OnTake(func(_ context.Context, d *document.Document) { taken = d.Version })
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- b.Run(ctx) }()
		time.Sleep(time.Second)
		drain(b)
		if err := a.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		b.Wake()
		synctest.Wait()
		if v := a.Document().Version; b.Document().Version != v || taken != v {
			t.Errorf("woken, it has version %d (told %d), not %d", b.Document().Version, taken, v)
		}
		select {
		case <-b.Changed():
		default:
			t.Error("nobody is told of the change")
		}
		if err := a.Change(t.Context(), count); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pollEvery * 11 / 10)
		synctest.Wait()
		if b.Document().Version != a.Document().Version {
			t.Error("not woken, it does not follow")
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func drain(h *Replica) {
	select {
	case <-h.Changed():
	default:
	}
}

// TestOutageInTheLog checks that a short store outage logs one warning, a long one also logs one error, and recovery is
// logged once.
func TestOutageInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		f := &faulty{Store: w.store}
		w.store = f
		var out lines
		c := w.config("a")
		c.Logger = slog.New(slog.NewTextHandler(&out, nil))
		h := w.open(c)
		go h.Run(t.Context())
		down := errors.New("the store is down")
		for _, c := range []struct {
			off    time.Duration
			levels string
		}{{3 * pollEvery, "WARN INFO"}, {time.Hour, "WARN ERROR INFO"}, {2 * pollEvery, "WARN INFO"}} {
			time.Sleep(time.Minute)
			out.take()
			f.set(func() {
				f.load = down
				f.replace = down
			})
			time.Sleep(c.off)
			f.set(func() {
				f.load = nil
				f.replace = nil
			})
			time.Sleep(time.Minute)
			var levels []string
			for line := range strings.Lines(out.take()) {
				if _, after, found := strings.Cut(line, "level="); found && strings.Contains(line, "authority document") {
					level, _, _ := strings.Cut(after, " ")
					levels = append(levels, level)
				}
			}
			if got := strings.Join(levels, " "); got != c.levels {
				t.Errorf("off for %s: %s; should be %s", c.off, got, c.levels)
			}
		}
	})
}

// lines keeps what is logged.
type lines struct {
	mu   sync.Mutex // guards text
	text bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// take returns what was logged since the last call.
func (l *lines) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}

// TestStoreThatIsDown checks that during a store outage a replica keeps serving its document, changes fail, and Fresh
// reports the cause and the last confirmation. The replica recovers by itself.
func TestStoreThatIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		f := &faulty{Store: w.store}
		w.store = f
		h := w.open(w.config("a"))
		go h.Run(t.Context())
		time.Sleep(time.Minute)
		if at, why := h.Fresh(); why != nil || time.Since(at) > pollEvery*11/10 {
			t.Errorf("confirmed at %s, %v", at, why)
		}
		down := errors.New("the store is down")
		f.set(func() {
			f.load = down
			f.replace = down
		})
		began := time.Now()
		before := h.Document()
		time.Sleep(time.Hour)
		at, why := h.Fresh()
		if !errors.Is(why, down) || at.After(began) || began.Sub(at) > pollEvery*11/10 {
			t.Errorf("confirmed at %s, %v", at, why)
		}
		unchanged := func(*document.Document) error { return ErrUnchanged }
		if err := h.Change(t.Context(), unchanged); !errors.Is(err, down) {
			t.Errorf("a change that the unconfirmed document already has: %v", err)
		}
		if err := h.ChangeQuietly(t.Context(), unchanged); err != nil {
			t.Errorf("bookkeeping with nothing to write: %v", err)
		}
		if err := h.Change(t.Context(), count); !errors.Is(err, down) {
			t.Errorf("a change: %v", err)
		}
		if h.Document() != before || h.Err() != nil {
			t.Errorf("the document changed, or it should not serve: %v", h.Err())
		}
		f.set(func() {
			f.load = nil
			f.replace = nil
		})
		time.Sleep(pollEvery * 11 / 10)
		if at, why := h.Fresh(); why != nil || at.Before(began) {
			t.Errorf("after it is back: confirmed at %s, %v", at, why)
		}
		if err := h.Change(t.Context(), count); err != nil {
			t.Error(err)
		}
	})
}
