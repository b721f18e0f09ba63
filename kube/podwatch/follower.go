package podwatch

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// maxQueued is how many changes a follower may be behind. It then gets all pods again instead.
	maxQueued = 10_000
	// maxBusy is how long a follower may take for a batch of changes before that counts as a failure.
	maxBusy = time.Minute
	// faultPause is the time between a follower's fault and its next attempt.
	faultPause = 10 * time.Second
)

// Handler receives the pods of a Watch, one call at a time. Replace comes first, and again whenever changes were
// missed. A change may repeat what Replace has shown.
type Handler struct {
	Put, Drop func(*Pod)
	Replace   func([]*Pod)
}

// Follower passes the pods of a Watch to a Handler, at the handler's own pace.
type Follower struct {
	watch   *Watch
	name    string
	handler Handler
	wake    chan struct{}

	// Guarded by the watch's lock.
	queue  []Change
	all    bool      // it needs all pods, and nothing is queued
	busy   time.Time // when the handler got its current batch; zero if it has none
	synced bool      // the handler has had all pods once
	fault  error     // the handler's last panic; nil after a batch succeeds
	since  time.Time // of fault
}

// Subscribe returns a Follower. The name says in messages what the pods are for. Call it before the watch runs.
func (w *Watch) Subscribe(name string, needs Needs, h Handler) *Follower {
	w.Need(needs)
	return &Follower{watch: w, name: name, handler: h, wake: make(chan struct{}, 1)}
}

// enqueue queues a change, or restarts a follower that is too far behind. The caller holds the watch's lock.
func (f *Follower) enqueue(c Change) {
	if f.all || len(f.queue) == maxQueued {
		f.restart()
		return
	}
	f.queue = append(f.queue, c)
	notify.Wake(f.wake)
}

// restart makes the handler get all pods again, in place of the queued changes. The caller holds the watch's lock.
func (f *Follower) restart() {
	f.queue = nil
	f.all = true
	notify.Wake(f.wake)
}

// Run calls the handler until ctx is canceled. If the handler panics, it gets all pods again after a pause.
func (f *Follower) Run(ctx context.Context) {
	w := f.watch
	if w.private {
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { w.Run(ctx) })
	}
	f.locked(func() { w.followers[f] = true; f.restart() })
	defer f.locked(func() { delete(w.followers, f) })
	for clock.Await(ctx, f.wake) {
		if !f.deliver() {
			clock.Sleep(ctx, faultPause)
		}
	}
}

func (f *Follower) locked(do func()) {
	f.watch.mu.Lock()
	defer f.watch.mu.Unlock()
	do()
}

// deliver passes the queued changes, or all pods, to the handler. It returns false if the handler has panicked.
func (f *Follower) deliver() (ok bool) {
	var changes []Change
	var pods []*Pod
	var replace bool
	f.locked(func() {
		changes = f.queue
		f.queue = nil
		f.busy = time.Now()
		replace = f.all && f.watch.listed
		if replace {
			f.all = false
			for _, names := range f.watch.pods {
				pods = slices.AppendSeq(pods, names.All())
			}
		}
	})
	defer func() { f.finish(replace, recover()) }()
	if replace {
		f.handler.Replace(pods)
	}
	for _, c := range changes {
		if c.New != nil {
			f.handler.Put(c.New)
		} else {
			f.handler.Drop(c.Old)
		}
	}
	return true
}

// finish records the outcome of a batch. panicked is the result of recover.
func (f *Follower) finish(replaced bool, panicked any) {
	first := false
	f.locked(func() {
		f.busy = time.Time{}
		if panicked == nil {
			f.synced = f.synced || replaced
			f.fault = nil
			return
		}
		first = f.fault == nil
		if first {
			f.since = time.Now()
		}
		f.fault = fmt.Errorf("internal error while passing pods to %s: %v", f.name, panicked)
		f.restart()
	})
	if first {
		f.watch.config.Logger.Error("internal error while processing pods; retrying. Please report this",
			"for", f.name, "reason", fmt.Sprint(panicked), "stack", string(debug.Stack()))
	}
}

// Synced reports whether the handler has had all pods once.
func (f *Follower) Synced() bool {
	f.watch.mu.RLock()
	defer f.watch.mu.RUnlock()
	return f.synced
}

// Failing returns why the handler's pods may be stale, if so, and since when: the watch fails, or the handler does, or
// the handler is stuck.
func (f *Follower) Failing() (since time.Time, err error) {
	if since, err = f.watch.watch.Failing(); err != nil {
		return since, err
	}
	f.watch.mu.RLock()
	defer f.watch.mu.RUnlock()
	if f.fault == nil && !f.busy.IsZero() && time.Since(f.busy) >= maxBusy {
		return f.busy, fmt.Errorf("%s has not processed the changes of pods for over %s",
			f.name, text.FlagValue(maxBusy))
	}
	return f.since, f.fault
}
