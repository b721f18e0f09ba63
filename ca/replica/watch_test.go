package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/store"
)

// loadCounter counts the loads of the document.
type loadCounter struct {
	*store.SQLite
	loads atomic.Int64
}

func (s *loadCounter) Load(ctx context.Context) ([]byte, uint64, error) {
	s.loads.Add(1)
	return s.SQLite.Load(ctx)
}

func TestOnlyAnotherReplicasDocumentIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		st := &loadCounter{SQLite: w.store.(*store.SQLite)}
		c := w.config("a")
		c.Store = st
		other := w.open(w.config("b"))
		h := w.open(c)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		var notes atomic.Int64
		running.Go(func() { _ = h.Run(ctx) })
		running.Go(func() { _ = h.Watch(ctx, func() { notes.Add(1) }) })
		synctest.Wait()
		expect := func(what string, err error, loads, reads int64) {
			t.Helper()
			synctest.Wait()
			l := st.loads.Swap(0)
			n := notes.Swap(0)
			if err != nil || l != loads || n != reads {
				t.Errorf("%s: %d loads and %d reads of the status records; want %d and %d; %v", what, l, n, loads, reads, err)
			}
		}
		st.loads.Store(0)
		notes.Store(0)
		expect("its own change", h.Change(ctx, count), 0, 0)
		expect("a status record", st.PutStatusRecord(ctx, "b", []byte("x")), 0, 1)
		expect("another replica's change", other.Change(ctx, count), 1, 0)
		if h.Document().Version != other.Document().Version {
			t.Error("the other replica's change was not adopted")
		}
		for range 11 { // its own changes must not postpone the poll, which finds what a watch missed
			time.Sleep(pollEvery / 10)
			if err := h.Change(ctx, count); err != nil {
				t.Fatal(err)
			}
		}
		expect("the poll", nil, 1, 0)
	})
}
