package storetest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notify"
)

// watcher is a running Watch. It loads after each call, as its users do.
type watcher struct {
	s    store.Store
	news chan struct{}
	done chan error
	stop context.CancelFunc
}

// watching runs Watch on a store until the test ends.
func watching(t *testing.T, s store.Store) *watcher {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	w := &watcher{s: s, news: make(chan struct{}, 1), done: make(chan error, 1), stop: stop}
	go func() {
		w.done <- s.Watch(ctx, func() {
			notify.Wake(w.news)
		})
	}()
	t.Cleanup(stop)
	return w
}

// sees waits until ok reports true. It calls ok only after Watch has reported a change, so a change that is not
// reported fails the test.
func (w *watcher) sees(t *testing.T, what string, ok func() (bool, error)) {
	t.Helper()
	deadline := time.After(waitTimeout)
	end := time.Now().Add(waitTimeout)
	var last error
	for {
		select {
		case <-w.news:
		case err := <-w.done:
			t.Fatalf("%s: Watch ended with %v", what, err)
		case <-deadline:
			t.Fatalf("%s: Watch has not told of it after %s; %v", what, waitTimeout, last)
		}
		var done bool
		// Retry a failed read, as a replica does: Watch will not report the same change again.
		for done, last = ok(); last != nil && time.Now().Before(end); done, last = ok() {
			time.Sleep(10 * time.Millisecond)
		}
		if done {
			return
		}
	}
}

func (w *watcher) seesVersion(t *testing.T, version uint64) {
	t.Helper()
	w.sees(t, fmt.Sprintf("version %d", version), func() (bool, error) {
		_, v, err := w.s.Load(t.Context())
		return v >= version, err
	})
}

func (w *watcher) seesStatusRecord(t *testing.T, replica, text string) {
	t.Helper()
	w.sees(t, fmt.Sprintf("note %q of %s", text, replica), func() (bool, error) {
		all, err := w.s.StatusRecords(t.Context())
		return string(all[replica]) == text, err
	})
}

// watch checks that Watch reports every change of the document and of the status records, by any handle, and that it
// returns nil when its context is canceled.
func watch(t *testing.T, c Config) {
	all := open(t, c, 3)
	own := all[0]
	other := all[1]
	ctx := t.Context()
	w := watching(t, own)
	idle := watching(t, all[2]) // a second one, which changes nothing
	<-w.news                    // the initial call; any later one is caused by a change
	<-idle.news
	must(t, own.Create(ctx, 1, []byte("one")))
	w.seesVersion(t, 1)
	idle.seesVersion(t, 1)
	must(t, other.Replace(ctx, 1, 2, []byte("two")))
	w.seesVersion(t, 2)
	idle.seesVersion(t, 2)
	must(t, own.Replace(ctx, 2, 3, []byte("three")))
	w.seesVersion(t, 3)
	idle.seesVersion(t, 3)
	must(t, other.PutStatusRecord(ctx, "a", []byte("by other")))
	w.seesStatusRecord(t, "a", "by other")
	must(t, own.PutStatusRecord(ctx, "b", []byte("by own")))
	w.seesStatusRecord(t, "b", "by own")
	must(t, other.PutStatusRecord(ctx, "a", []byte("again")))
	w.seesStatusRecord(t, "a", "again")
	must(t, other.DeleteStatusRecord(ctx, "a"))
	w.seesStatusRecord(t, "a", "")
	idle.seesStatusRecord(t, "b", "by own")
	for v := uint64(3); v < 20; v++ {
		must(t, all[v%3].Replace(ctx, v, v+1, documentOf(v+1)))
	}
	w.seesVersion(t, 20)
	idle.seesVersion(t, 20)

	w.stop()
	if err := ended("Watch", func() error { return <-w.done }); err != nil {
		t.Errorf("with its context Watch ended with %v", err)
	}
	must(t, other.Replace(ctx, 20, 21, documentOf(21)))
	idle.seesVersion(t, 21) // the other one goes on
	again := watching(t, own)
	again.seesVersion(t, 21) // changed while the watch was down
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := ended("Watch", func() error { return own.Watch(ctx, func() {}) }); err != nil {
		t.Errorf("with a context that had ended Watch gave %v", err)
	}
}

// ownChanges checks that a store.Watcher recognizes its own write of the document and no other, and that it reports the
// document and the status records separately.
func ownChanges(t *testing.T, c Config) {
	all := open(t, c, 2)
	own := all[0]
	other := all[1]
	w, ok := own.(store.Watcher)
	if !ok {
		t.Skip("this store does not tell its changes apart")
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	must(t, own.Create(ctx, 1, documentOf(1)))
	var documents, records atomic.Int64
	done := make(chan error, 1)
	go func() { done <- w.WatchEach(ctx, func() { documents.Add(1) }, func() { records.Add(1) }) }()
	version := uint64(1)
	write := func(by store.Store) {
		must(t, by.Replace(ctx, version, version+1, documentOf(version+1)))
		version++
	}
	eventually(t, "its own write is recognized", func() (bool, error) {
		if w.OwnChange() == version && version > 1 {
			return true, nil
		}
		before := documents.Load()
		write(own) // again, because the watch may have opened after the previous one
		eventually(t, "its own write is reported", func() (bool, error) { return documents.Load() > before, nil })
		return false, nil
	})
	eventually(t, "a status record is reported alone", func() (bool, error) {
		before := [2]int64{documents.Load(), records.Load()}
		must(t, other.PutStatusRecord(ctx, "a", fmt.Append(nil, before)))
		eventually(t, "a status record is reported", func() (bool, error) { return records.Load() > before[1], nil })
		return documents.Load() == before[0], nil
	})
	if before := documents.Load(); !c.Alone {
		write(other)
		eventually(t, "another handle's write is reported", func() (bool, error) { return documents.Load() > before, nil })
		if got := w.OwnChange(); got != 0 {
			t.Errorf("after another handle's write, OwnChange returns %d", got)
		}
	}
	stop()
	must(t, ended("WatchEach", func() error { return <-done }))
}

// slowWatcher checks that a change during the callback is reported after it, and that a slow callback blocks no writer
// and is never called concurrently.
func slowWatcher(t *testing.T, c Config) {
	all := open(t, c, 2)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	in := make(chan struct{})
	out := make(chan struct{})
	done := make(chan error, 1)
	go func() {
		done <- all[0].Watch(ctx, func() {
			select {
			case in <- struct{}{}:
			case <-ctx.Done():
				return
			}
			select {
			case <-out:
			case <-ctx.Done():
			}
		})
	}()
	<-in // it is at work now
	must(t, all[1].Create(ctx, 1, documentOf(1)))
	for v := uint64(1); v < 10; v++ {
		must(t, all[1].Replace(ctx, v, v+1, documentOf(v+1)))
		holds(t, all[0], v+1, documentOf(v+1))
	}
	select {
	case <-in:
		t.Error("changed was called while it was at work")
	default:
	}
	out <- struct{}{}
	select {
	case <-in:
	case <-time.After(waitTimeout):
		t.Error("what changed meanwhile was not told of")
	}
	stop()
	if err := ended("Watch", func() error { return <-done }); err != nil {
		t.Errorf("Watch gave %v", err)
	}
}

// endedContext checks that a call with a canceled or expired context fails with that error, and changes nothing.
func endedContext(t *testing.T, c Config) {
	s := open(t, c, 1)[0]
	cancelled, stop := context.WithCancel(t.Context())
	stop()
	late, stop := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer stop()
	for name, call := range calls(s) {
		for _, ctx := range []context.Context{cancelled, late} {
			err := ended(name, func() error { return call(ctx) })
			refused(t, c, name+" with an ended context", err, ctx.Err())
		}
	}
	_, _, err := s.Load(t.Context())
	refused(t, c, "loading after calls that ended before they began", err, store.ErrMissing)
	hasStatusRecords(t, s, nil)
	holding(t, s, "y", time.Minute, "y")
}

// closed checks that all calls return ErrClosed after Close, and that other handles keep working.
func closed(t *testing.T, c Config) {
	all := open(t, c, 2)
	s := all[0]
	must(t, s.Create(t.Context(), 1, []byte("one")))
	for range 2 {
		if err := s.Close(); err != nil {
			t.Errorf("closing: %v", err)
		}
	}
	for name, call := range calls(s) {
		refused(t, c, name+" after Close", ended(name, func() error { return call(t.Context()) }), store.ErrClosed)
	}
	refused(t, c, "Watch after Close", ended("Watch", func() error { return s.Watch(t.Context(), func() {}) }), store.ErrClosed)
	if !c.Alone {
		holds(t, all[1], 1, []byte("one")) // the other's is open
	}
}

// closeEnds checks that Close ends Watch, and the calls that are in progress.
func closeEnds(t *testing.T, c Config) {
	s := open(t, c, 1)[0]
	must(t, s.Create(t.Context(), 1, documentOf(1)))
	w := watching(t, s)
	<-w.news
	busy := make(chan error, 8)
	started := make(chan struct{}, 8)
	for range cap(busy) {
		go func() {
			for first := true; ; first = false {
				_, _, err := s.Load(t.Context())
				if first {
					started <- struct{}{}
				}
				if err != nil {
					busy <- err
					return
				}
			}
		}()
	}
	for range cap(busy) {
		<-started
	}
	must(t, ended("Close", s.Close))
	for range cap(busy) {
		refused(t, c, "loading while it is closed", ended("Load", func() error { return <-busy }), store.ErrClosed)
	}
	refused(t, c, "Watch while it is closed", ended("Watch", func() error { return <-w.done }), store.ErrClosed)
}

// cutOff checks that a handle's calls fail while its connections are cut, that they work again afterwards, and that
// Watch then reports what has changed meanwhile.
func cutOff(t *testing.T, c Config) {
	if c.Cut == nil {
		t.Skip("this store has no connection")
	}
	over, s, other := c.Cut(t)
	t.Cleanup(func() { s.Close(); other.Close() })
	must(t, other.Create(t.Context(), 1, []byte("one")))
	w := watching(t, s)
	w.seesVersion(t, 1)
	for round := range uint64(3) {
		at := 2*round + 1
		over.Cut()
		for name, call := range calls(s) {
			ctx, stop := context.WithTimeout(t.Context(), 5*time.Second)
			refused(t, c, name+" while cut off", ended(name, func() error { return call(ctx) }), nil)
			stop()
		}
		must(t, other.Replace(t.Context(), at, at+1, []byte("while cut off")))
		over.Mend()
		w.seesVersion(t, at+1)
		must(t, other.Replace(t.Context(), at+1, at+2, []byte("afterwards")))
		w.seesVersion(t, at+2)
		eventually(t, "calls work again", func() (bool, error) {
			err := s.PutStatusRecord(t.Context(), "a", fmt.Append(nil, round))
			return err == nil, err
		})
	}
	w.stop()
	must(t, ended("Watch", func() error { return <-w.done }))
}

// hang checks that calls end with their context, and that Close returns, while the connections deliver nothing.
func hang(t *testing.T, c Config) {
	if c.Cut == nil {
		t.Skip("this store has no connection")
	}
	over, s, other := c.Cut(t)
	t.Cleanup(func() { over.Mend(); s.Close(); other.Close() })
	must(t, other.Create(t.Context(), 1, []byte("one")))
	w := watching(t, s)
	w.seesVersion(t, 1)
	over.Hang()
	for name, call := range calls(s) {
		ctx, stop := context.WithTimeout(t.Context(), 200*time.Millisecond)
		err := ended(name, func() error { return call(ctx) })
		stop()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s while it hangs gave %v", name, err)
		}
		refused(t, c, name+" while it hangs", err, nil)
	}
	data, v, err := other.Load(t.Context()) // calls that were given up may happen, or not
	must(t, err)
	if v != 1 && v != 2 {
		t.Fatalf("version %d", v)
	}
	must(t, other.Replace(t.Context(), v, 3, data))
	over.Mend()
	w.seesVersion(t, 3)
	eventually(t, "calls work again", func() (bool, error) {
		err := s.PutStatusRecord(t.Context(), "a", []byte("again"))
		return err == nil, err
	})
	over.Hang()
	must(t, ended("Close", s.Close))
	refused(t, c, "Watch while it is closed", ended("Watch", func() error { return <-w.done }), store.ErrClosed)
}
