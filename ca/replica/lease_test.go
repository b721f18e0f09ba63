package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// A leader that was paused beyond its lease cannot write once another has taken over, because the document has the new
// term. That holds even if its clock stood still, so that it believes it has the lease.
func TestPausedLeaderThatWakesWritesNothing(t *testing.T) {
	for name, clockStood := range map[string]bool{"its clock went on": false, "its clock stood still": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSharedStore(t)
				a := w.open(w.config("a"))
				b := w.open(w.config("b"))
				if !a.Election.TakeLease(t.Context()) || b.Election.TakeLease(t.Context()) {
					t.Fatal("the first one should drive")
				}
				if err := a.ChangeAsLeader(t.Context(), count); err != nil {
					t.Fatal(err)
				}
				time.Sleep(leaseDuration + time.Second) // a is paused
				if clockStood {
					l := *a.Election.lease.Load()
					l.until = time.Now().Add(leaseDuration)
					a.Election.lease.Store(&l)
				}
				if !b.Election.TakeLease(t.Context()) {
					t.Fatal("nobody drives")
				}
				if err := b.ChangeAsLeader(t.Context(), count); err != nil {
					t.Fatal(err)
				}
				before, _ := w.stored()
				if a.Document().Version >= before.Version {
					t.Fatal("the paused one knows of what happened")
				}
				for range 2 {
					if err := a.ChangeAsLeader(t.Context(), count); !errors.Is(err, ErrNotLeader) {
						t.Errorf("the paused one wrote: %v", err)
					}
				}
				if after, _ := w.stored(); after.Version != before.Version || a.IsLeader() || *after.Leader != (document.Leader{Replica: "b", Term: 2}) {
					t.Errorf("version %d became %d, driver %+v; a believes that it drives: %v", before.Version, after.Version, after.Leader, a.IsLeader())
				}
				if clockStood && a.Document().Version != before.Version {
					t.Error("it did not learn by the conflict")
				}
				if !b.IsLeader() || a.Election.TakeLease(t.Context()) {
					t.Error("the lease went back")
				}
			})
		})
	}
}

// TestPausedBeforeItsTerm checks that a replica that is paused between getting the lease and recording its term cannot
// record it once another replica has the lease.
func TestPausedBeforeItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		a := w.open(w.config("a"))
		b := w.open(w.config("b"))
		until := time.Now().Add(leaseDuration)
		time.Sleep(leaseDuration + time.Second)
		if !b.Election.TakeLease(t.Context()) {
			t.Fatal("nobody drives")
		}
		if err := a.Election.beginTerm(t.Context(), until); !errors.Is(err, ErrNotLeader) {
			t.Errorf("got %v", err)
		}
		if doc, _ := w.stored(); doc.Leader.Replica != "b" || !b.IsLeader() {
			t.Errorf("driver %+v", doc.Leader)
		}
	})
}

// TestLeaseGoesOn checks that the lease passes to another replica promptly when the leader stops, and after it expires
// when the leader crashes. There is one leader at a time, each with a new term.
func TestLeaseGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		holds := map[string]*Replica{}
		stop := map[string]context.CancelFunc{}
		for _, name := range []string{"a", "b", "c"} {
			h := w.open(w.config(name))
			ctx, cancel := context.WithCancel(t.Context())
			holds[name] = h
			stop[name] = cancel
			go h.Run(ctx)
			time.Sleep(100 * time.Millisecond)
		}
		driver := func() (one *Replica) {
			t.Helper()
			for _, h := range holds {
				if h.IsLeader() && one != nil {
					t.Fatalf("%s and %s drive", h.ReplicaName(), one.ReplicaName())
				} else if h.IsLeader() {
					one = h
				}
			}
			if one == nil {
				t.Fatal("nobody drives")
			}
			return one
		}
		first := driver()
		if first.ReplicaName() != "a" {
			t.Errorf("%s drives", first.ReplicaName())
		}
		select {
		case <-first.Election.Elected():
		default:
			t.Error("it is not told that it drives")
		}
		for range 600 {
			time.Sleep(time.Second)
			if driver() != first {
				t.Fatal("the lease moved while its holder lives")
			}
		}
		stop["a"]() // a clean stop releases the lease
		time.Sleep(leaseEvery * 12 / 10)
		second := driver()
		if second == first || second.Document().Leader.Term != 2 {
			t.Errorf("%s drives, in term %d", second.ReplicaName(), second.Document().Leader.Term)
		}
		// The second leader crashes without releasing the lease.
		second.Election.lease.Store(nil)
		stop[second.ReplicaName()]()
		delete(holds, second.ReplicaName())
		time.Sleep(leaseDuration + leaseEvery*12/10)
		if third := driver(); third == second || third.Document().Leader.Term != 3 {
			t.Errorf("%s drives, in term %d", third.ReplicaName(), third.Document().Leader.Term)
		}
	})
}

// TestSameReplicaAgain checks that a new process with the same replica name starts a new term, so that the old process
// can no longer write as leader.
func TestSameReplicaAgain(t *testing.T) {
	w := newSharedStore(t)
	before := w.open(w.config("a"))
	if !before.Election.TakeLease(t.Context()) {
		t.Fatal("it does not drive")
	}
	after := w.open(w.config("a"))
	if !after.Election.TakeLease(t.Context()) {
		t.Fatal("it does not drive")
	}
	if err := before.ChangeAsLeader(t.Context(), count); !errors.Is(err, ErrNotLeader) {
		t.Errorf("got %v", err)
	}
	if err := after.ChangeAsLeader(t.Context(), count); err != nil {
		t.Error(err)
	}
}

// TestTwoUnderOneNameDoNotTakeTurns checks that two running processes with one replica name rarely take leadership from
// each other, since each new term writes a document version.
func TestTwoUnderOneNameDoNotTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		before := w.open(w.config("a"))
		after := w.open(w.config("a"))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, h := range []*Replica{before, after} {
			wg.Go(func() { h.Run(ctx) })
			time.Sleep(time.Second)
		}
		time.Sleep(10 * time.Minute)
		doc, _ := w.stored()
		if doc.Leader.Term > 6 {
			t.Errorf("in ten minutes they took %d terms", doc.Leader.Term)
		}
		if before.IsLeader() && after.IsLeader() {
			t.Error("both drive")
		}
		cancel()
		wg.Wait()
	})
}

// A leader that cannot do its work releases the lease to replicas that can. If there is none, it takes the lease again
// in the same term, so that nothing is written.
func TestLeaderThatCannotActReleasesTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSharedStore(t)
		a := w.open(w.config("a"))
		b := w.open(w.config("b"))
		var broken atomic.Bool
		a.Election.SetLeaderCheck(func() error {
			if broken.Load() {
				return errors.New("its key cannot be opened")
			}
			return nil
		})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { a.Run(ctx) })
		time.Sleep(time.Minute)
		if !a.IsLeader() {
			t.Fatal("it does not drive")
		}
		before, _ := w.stored()
		broken.Store(true)
		for range 600 { // b is listed, and is down
			time.Sleep(time.Second)
		}
		if now, _ := w.stored(); now.Version != before.Version {
			t.Errorf("version %d became %d by nobody who drives", before.Version, now.Version)
		}
		wg.Go(func() { b.Run(ctx) })
		time.Sleep(standBack + 2*leaseEvery)
		if !b.IsLeader() || a.IsLeader() {
			t.Errorf("a, which cannot, drives: %v; b, which can: %v", a.IsLeader(), b.IsLeader())
		}
		broken.Store(false)
		time.Sleep(2 * standBack)
		if !b.IsLeader() || a.IsLeader() {
			t.Error("the lease went back though its holder lives")
		}
		cancel()
		wg.Wait()
	})
}

// A single replica stays the leader despite errors, because no other can take over.
func TestALoneReplicaLeadsWhateverIsWrong(t *testing.T) {
	w := newSharedStore(t)
	h := w.open(w.config("a"))
	h.Election.SetLeaderCheck(func() error { return errors.New("its key cannot be opened") })
	for range 3 {
		if !h.Election.TakeLease(t.Context()) {
			t.Fatal("it does not drive")
		}
	}
}

// TestReplicaThatCannotChangeTheDocumentHoldsNoLease checks that a replica that cannot load or write the document
// leaves the lease to other replicas until it recovers.
func TestReplicaThatCannotChangeTheDocumentHoldsNoLease(t *testing.T) {
	for name, c := range map[string]struct {
		leads bool // before the fault
		fault func(*faulty)
	}{
		"a leader that cannot load the document": {true, func(f *faulty) { f.load = errors.New("another key") }},
		"a replica that cannot start its term":   {false, func(f *faulty) { f.replace = errors.New("read-only") }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSharedStore(t)
				config := w.config("a")
				st := &faulty{Store: w.store}
				config.Store = st
				a := w.open(config)
				b := w.open(w.config("b"))
				if c.leads && !a.Election.TakeLease(t.Context()) {
					t.Fatal("it does not lead")
				}
				st.set(func() { c.fault(st) })
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				defer wg.Wait()
				defer cancel()
				wg.Go(func() { a.Run(ctx) })
				time.Sleep(leaseDuration + 2*leaseEvery)
				if !b.Election.TakeLease(ctx) {
					t.Fatal("the faulty replica keeps the lease")
				}
				b.Election.giveUp(ctx)
				time.Sleep(5 * time.Minute)
				if !b.Election.TakeLease(ctx) {
					t.Fatal("the faulty replica has taken the lease again")
				}
				b.Election.giveUp(ctx)
				st.set(func() {
					st.load = nil
					st.replace = nil
				})
				time.Sleep(2 * leaseEvery)
				if !a.IsLeader() {
					t.Error("it does not lead after the fault")
				}
			})
		})
	}
}
