package replica

import (
	"errors"
	"testing"
	"time"
)

// TestD4WokenReplicaAsksFirst checks that a replica that resumes from a suspension signs nothing until it has queried
// the store, because its root may have been retired meanwhile. A query begun before it resumed is not enough, but a
// failed one after that is.
func TestD4WokenReplicaAsksFirst(t *testing.T) {
	w := newSharedStore(t)
	s := &hung{Store: w.store}
	w.store = s
	a := w.open(w.config("a"))
	b := w.open(w.config("b"))
	sleep := func() (woken time.Time) {
		t.Helper()
		a.suspension.lastRun.Store(time.Now().Add(-doze - time.Second).UnixNano())
		if err := a.MaySign(); !errors.Is(err, ErrWoken) {
			t.Errorf("before anybody has noticed: %v", err)
		}
		woken = time.Now()
		a.suspension.pulse(woken)
		a.suspension.pulse(woken.Add(time.Second))
		if err := a.MaySign(); !errors.Is(err, ErrWoken) {
			t.Errorf("awake, and it has not asked: %v", err)
		}
		return woken
	}
	a.suspension.pulse(time.Now())
	if err := a.MaySign(); err != nil {
		t.Fatal(err)
	}
	woken := sleep()
	if err := b.Change(t.Context(), count); err != nil {
		t.Fatal(err)
	}
	a.confirm(woken.Add(-time.Second), nil, true) // the response to a query from before it resumed
	if err := a.MaySign(); !errors.Is(err, ErrWoken) || time.Since(a.fresh.Load().confirmed) < time.Second {
		t.Errorf("an answer of before has come: %v; confirmed at %s", err, a.fresh.Load().confirmed)
	}
	a.Refresh(t.Context())
	if err := a.MaySign(); err != nil || a.Document().Version != b.Document().Version {
		t.Errorf("it has asked: %v; version %d of %d", err, a.Document().Version, b.Document().Version)
	}
	sleep()
	f := &faulty{Store: s.Store}
	a.config.Store = f
	f.set(func() { f.load = errors.New("the store is away") })
	a.Refresh(t.Context())
	if err := a.MaySign(); err != nil {
		t.Errorf("the store is away: %v", err)
	}
}
