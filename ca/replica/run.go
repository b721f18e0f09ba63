package replica

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
)

// The lease keeps two replicas from doing the same work. The document fences out a paused leader: a new leader writes
// its name and a new term into it, and every leader-only change checks both in the version that it replaces.

const (
	leaseDuration = 15 * time.Second
	leaseEvery    = 5 * time.Second
	// standBack is how long a replica that cannot lead leaves the lease to others. twinRest is how long it yields to
	// another process with its name.
	standBack = time.Minute
	twinRest  = 3 * time.Minute
)

// lease is what this replica knows of its lease.
type lease struct {
	until time.Time
	term  uint64 // its term as leader; 0 if it has not started one
}

// Run watches the store and competes for the lease until ctx is canceled. It then releases the lease.
func (h *Replica) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { h.keepLease(ctx) })
	wg.Go(func() { h.keepPulse(ctx) })
	for h.awaitChange(ctx) {
		h.Refresh(ctx)
	}
	wg.Wait()
	return nil
}

// awaitChange waits until the store may have another document. It returns false if ctx is canceled.
func (h *Replica) awaitChange(ctx context.Context) bool {
	timer := time.NewTimer(about(pollEvery))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-h.reported:
			if h.hasOwnChange(ctx) {
				continue
			}
		case <-h.wake:
		case <-timer.C:
		}
		return true
	}
}

// hasOwnChange reports whether the last change that the store reported is this replica's write of the document in use.
// It takes the change lock, because the report may overtake the write's response.
func (h *Replica) hasOwnChange(ctx context.Context) bool {
	if h.acquire(ctx) != nil {
		return false
	}
	defer h.release()
	w, ok := h.config.Store.(store.Watcher)
	return ok && w.OwnChange() == h.Document().Version
}

// Watch makes Run follow the store's changes, and calls records after each change of the status records. records must
// not block. It returns like store.Store.Watch.
func (h *Replica) Watch(ctx context.Context, records func()) error {
	if w, ok := h.config.Store.(store.Watcher); ok {
		return w.WatchEach(ctx, func() { notify.Wake(h.reported) }, records)
	}
	return h.config.Store.Watch(ctx, func() {
		h.Wake()
		records()
	})
}

// about adds jitter to d, so that replicas do not act in step.
func about(d time.Duration) time.Duration { return backoff.Jitter(d, 0.1) }

// Wake makes Run check the store soon.
func (h *Replica) Wake() { notify.Wake(h.wake) }

// Refresh checks the store once and adopts a newer document. Fresh and Err report failures.
func (h *Replica) Refresh(ctx context.Context) {
	if h.acquire(ctx) != nil {
		return
	}
	defer h.release()
	before := h.snapshot.Load()
	failed := h.reload(ctx)
	if h.snapshot.Load() == before && h.take != nil {
		h.take(ctx, before) // retry what failed earlier, even if the store is down
	}
	if failed != nil {
		return
	}
	if err := h.putMark(); err == nil && h.Ours(h.snapshot.Load()) == nil {
		if err := h.register(ctx); err != nil { // this replica may have been declared dead
			h.config.Logger.Error("this replica is not registered in the authority document", "reason", err.Error())
		}
	}
}

// Elected is signaled when this replica becomes the leader.
func (h *Replica) Elected() <-chan struct{} { return h.elected }

// IsLeader reports whether this replica is the leader. ChangeAsLeader checks that again for each change.
func (h *Replica) IsLeader() bool { return h.checkLeader(h.Document()) == nil }

// checkLeader returns ErrNotLeader unless this replica has an unexpired lease, d names it as leader in its current
// term, and its clock can be trusted.
func (h *Replica) checkLeader(d *document.Document) error {
	l := h.lease.Load()
	switch {
	case d.Leader == nil || l == nil || l.term == 0:
		return ErrNotLeader
	case *d.Leader != document.Leader{Replica: h.config.Name, Term: l.term}:
		return fmt.Errorf("%w: the leader is %s", ErrNotLeader, d.Leader.Replica)
	case !time.Now().Before(l.until):
		return ErrNotLeader
	}
	if err := h.clock.MayLead(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	}
	return nil
}

// ChangeAsLeader stores a change that only the leader may make. It returns ErrNotLeader unless this replica has the
// lease and the document names it as leader.
func (h *Replica) ChangeAsLeader(ctx context.Context, f func(next *document.Document) error) error {
	return h.Change(ctx, func(next *document.Document) error {
		if err := h.checkLeader(next); err != nil {
			return err
		}
		return f(next)
	})
}

func (h *Replica) keepLease(ctx context.Context) {
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		h.TakeLease(ctx)
		return about(leaseEvery), nil
	})
	h.giveUp(context.WithoutCancel(ctx))
}

// SetLeaderCheck sets a function that returns an error if this replica cannot act as leader, for example because a key does
// not open. It then leaves the lease to other replicas for a while, if there are any. Call it before Run.
func (h *Replica) SetLeaderCheck(unfit func() error) { h.unfit = unfit }

// TakeLease tries once to acquire or renew the lease, and reports whether this replica is the leader. Run calls it
// periodically.
func (h *Replica) TakeLease(ctx context.Context) bool {
	var holder string
	defer func() { h.holder.Store(holder) }()
	// it could not change the document, so another replica should lead
	if h.Err() != nil || h.clock.MayLead() != nil || h.outOfTouch(ctx) {
		h.giveUp(ctx)
		return false
	}
	if !h.mayTry(ctx) {
		return false
	}
	timed, cancel := context.WithTimeout(ctx, leaseEvery)
	defer cancel()
	begun := time.Now()
	acquired, holder, err := h.config.Store.Acquire(timed, h.config.Name, leaseDuration)
	if acquired {
		holder = h.config.Name
	}
	oldLease := h.lease.Load()
	switch {
	case err != nil: // the lease expires on its own
		h.config.Logger.Debug("failed to acquire the lease", "reason", err.Error())
		return h.IsLeader()
	case !acquired:
		h.lease.Store(nil)
		if oldLease != nil {
			h.config.Logger.Info("another replica is the leader", "replica", holder)
		}
		return false
	}
	newLease := &lease{until: begun.Add(leaseDuration)}
	// If the document still names this replica, its term continues. A later term under this name is another process's.
	if d := h.Document().Leader; d != nil && d.Replica == h.config.Name && h.term != 0 && d.Term >= h.term {
		if d.Term > h.term {
			h.leaveToTwin()
			return false
		}
		newLease.term = h.term // no other leader has started a term since
	}
	h.lease.Store(newLease)
	if h.IsLeader() {
		if oldLease == nil {
			notify.Wake(h.elected)
		}
		return true
	}
	h.term = 0
	if err := h.beginTerm(ctx, newLease.until); err != nil {
		h.config.Logger.Warn("releasing the lease: this replica could not start its term as leader",
			"reason", err.Error())
		h.giveUp(ctx)
	}
	return h.IsLeader()
}

// LeaseHolder returns the replica that had the lease at the last call of TakeLease, or "" if that call did not tell.
func (h *Replica) LeaseHolder() string {
	name, _ := h.holder.Load().(string)
	return name
}

// mayTry reports whether this replica should compete for the lease now. A leader that fails its leader check releases
// the lease and stands back, unless it is the only replica.
func (h *Replica) mayTry(ctx context.Context) bool {
	if time.Now().Before(h.rest) {
		return false
	}
	if h.lease.Load() == nil || h.unfit == nil || len(h.Document().Live()) <= 1 {
		return true
	}
	why := h.unfit()
	if why != nil {
		h.config.Logger.Warn("releasing the lease: this replica cannot act as leader", "reason", why.Error())
		h.rest = time.Now().Add(standBack)
		h.giveUp(ctx)
	}
	return why == nil
}

// outOfTouch reports whether this replica has been unable to load the stored document for longer than a lease lasts.
// The store may still grant it the lease, for example after a recovery has replaced the sealing key.
func (h *Replica) outOfTouch(ctx context.Context) bool {
	confirmed, why := h.Fresh()
	if why == nil || time.Since(confirmed) < leaseDuration {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, leaseEvery)
	defer cancel()
	return h.Confirm(ctx) != nil // an outage may have ended since the last poll
}

// leaveToTwin yields to another process that leads under this replica's name, such as one started while this one was
// paused. Otherwise they would take terms from each other. The lease is not released, because they share it.
func (h *Replica) leaveToTwin() {
	h.lease.Store(nil)
	h.term = 0
	h.rest = time.Now().Add(twinRest)
	h.config.Logger.Error(
		"another process is the leader under this replica's name: each needs its own name (state.replica)",
		"replica", h.config.Name)
}

// beginTerm writes this replica into the document as leader, if it still has the lease.
func (h *Replica) beginTerm(ctx context.Context, until time.Time) error {
	var term uint64
	err := h.Change(ctx, func(next *document.Document) error {
		if !time.Now().Before(until) {
			return ErrNotLeader
		}
		term = 1
		if next.Leader != nil {
			term = next.Leader.Term + 1
		}
		next.Leader = &document.Leader{Replica: h.config.Name, Term: term}
		return nil
	})
	if err != nil {
		return err
	}
	h.term = term
	h.lease.Store(&lease{until, term})
	h.config.Logger.Info("this replica is the leader", "replica", h.config.Name, "term", term)
	notify.Wake(h.elected)
	return nil
}

// giveUp releases the lease, so that another replica can lead at once.
func (h *Replica) giveUp(ctx context.Context) {
	if h.lease.Swap(nil) == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := h.config.Store.GiveUp(ctx, h.config.Name); err != nil {
		h.config.Logger.Warn("failed to release the lease; it will expire", "reason", err.Error())
	}
}
