package replica

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
)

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

// candidate is the replica that takes part in an Election. The methods are those of Replica.
type candidate interface {
	Document() *document.Document
	Err() error
	Clock() *clock.Monitor
	Fresh() (confirmed time.Time, why error)
	Confirm(context.Context) error
	Change(context.Context, func(next *document.Document) error) error
}

// Election competes for the lease, and knows whether this replica is the leader.
//
// The lease keeps two replicas from doing the same work. The document fences out a paused leader: a new leader writes
// its name and a new term into it, and every leader-only change checks both in the version that it replaces.
type Election struct {
	config  *Config
	replica candidate
	unfit   func() error  // see SetLeaderCheck
	elected chan struct{} // see Elected

	lease       atomic.Pointer[lease]
	leaseHolder atomic.Value // see LeaseHolder
	term        uint64       // this process's last term as leader, or 0; owned by TakeLease
	rest        time.Time    // no attempt to lead before this time; owned by TakeLease
}

// Elected is signaled when this replica becomes the leader.
func (e *Election) Elected() <-chan struct{} { return e.elected }

// SetLeaderCheck sets a function that returns an error if this replica cannot act as leader, for example because a key
// does not open. It then leaves the lease to other replicas for a while, if there are any. Call it before Run.
func (e *Election) SetLeaderCheck(unfit func() error) { e.unfit = unfit }

// LeaseHolder returns the replica that had the lease at the last call of TakeLease, or "" if that call did not tell.
func (e *Election) LeaseHolder() string {
	name, _ := e.leaseHolder.Load().(string)
	return name
}

func (e *Election) leads() bool { return e.check(e.replica.Document()) == nil }

// check returns ErrNotLeader unless this replica has an unexpired lease, d names it as leader in its current
// term, and its clock can be trusted.
func (e *Election) check(d *document.Document) error {
	l := e.lease.Load()
	switch {
	case d.Leader == nil || l == nil || l.term == 0:
		return ErrNotLeader
	case *d.Leader != document.Leader{Replica: e.config.Name, Term: l.term}:
		return fmt.Errorf("%w: the leader is %s", ErrNotLeader, d.Leader.Replica)
	case !time.Now().Before(l.until):
		return ErrNotLeader
	}
	if err := e.replica.Clock().MayLead(); err != nil {
		return fmt.Errorf("%w: %w", ErrNotLeader, err)
	}
	return nil
}

func (e *Election) run(ctx context.Context) {
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		e.TakeLease(ctx)
		return about(leaseEvery), nil
	})
	e.giveUp(context.WithoutCancel(ctx))
}

// TakeLease tries once to acquire or renew the lease, and reports whether this replica is the leader. Replica.Run calls
// it periodically.
func (e *Election) TakeLease(ctx context.Context) bool {
	var holder string
	defer func() { e.leaseHolder.Store(holder) }()
	// it could not change the document, so another replica should lead
	if e.replica.Err() != nil || e.replica.Clock().MayLead() != nil || e.outOfTouch(ctx) {
		e.giveUp(ctx)
		return false
	}
	if !e.mayTry(ctx) {
		return false
	}
	timed, cancel := context.WithTimeout(ctx, leaseEvery)
	defer cancel()
	begun := time.Now()
	acquired, holder, err := e.config.Store.Acquire(timed, e.config.Name, leaseDuration)
	if acquired {
		holder = e.config.Name
	}
	oldLease := e.lease.Load()
	switch {
	case err != nil: // the lease expires on its own
		e.config.Logger.Debug("failed to acquire the lease", "reason", err.Error())
		return e.leads()
	case !acquired:
		e.lease.Store(nil)
		if oldLease != nil {
			e.config.Logger.Info("another replica is the leader", "replica", holder)
		}
		return false
	}
	newLease := &lease{until: begun.Add(leaseDuration)}
	// If the document still names this replica, its term continues. A later term under this name is another process's.
	if d := e.replica.Document().Leader; d != nil && d.Replica == e.config.Name && e.term != 0 && d.Term >= e.term {
		if d.Term > e.term {
			e.leaveToTwin()
			return false
		}
		newLease.term = e.term // no other leader has started a term since
	}
	e.lease.Store(newLease)
	if e.leads() {
		if oldLease == nil {
			notify.Wake(e.elected)
		}
		return true
	}
	e.term = 0
	if err := e.beginTerm(ctx, newLease.until); err != nil {
		e.config.Logger.Warn("releasing the lease: this replica could not start its term as leader",
			"reason", err.Error())
		e.giveUp(ctx)
	}
	return e.leads()
}

// mayTry reports whether this replica should compete for the lease now. A leader that fails its leader check releases
// the lease and stands back, unless it is the only replica.
func (e *Election) mayTry(ctx context.Context) bool {
	if time.Now().Before(e.rest) {
		return false
	}
	if e.lease.Load() == nil || e.unfit == nil || len(e.replica.Document().Live()) <= 1 {
		return true
	}
	why := e.unfit()
	if why != nil {
		e.config.Logger.Warn("releasing the lease: this replica cannot act as leader", "reason", why.Error())
		e.rest = time.Now().Add(standBack)
		e.giveUp(ctx)
	}
	return why == nil
}

// outOfTouch reports whether this replica has been unable to load the stored document for longer than a lease lasts.
// The store may still grant it the lease, for example after a recovery has replaced the sealing key.
func (e *Election) outOfTouch(ctx context.Context) bool {
	confirmed, why := e.replica.Fresh()
	if why == nil || time.Since(confirmed) < leaseDuration {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, leaseEvery)
	defer cancel()
	return e.replica.Confirm(ctx) != nil // an outage may have ended since the last poll
}

// leaveToTwin yields to another process that leads under this replica's name, such as one started while this one was
// paused. Otherwise they would take terms from each other. The lease is not released, because they share it.
func (e *Election) leaveToTwin() {
	e.lease.Store(nil)
	e.term = 0
	e.rest = time.Now().Add(twinRest)
	e.config.Logger.Error(
		"another process is the leader under this replica's name: each needs its own name (state.replica)",
		"replica", e.config.Name)
}

// beginTerm writes this replica into the document as leader, if it still has the lease.
func (e *Election) beginTerm(ctx context.Context, until time.Time) error {
	var term uint64
	err := e.replica.Change(ctx, func(next *document.Document) error {
		if !time.Now().Before(until) {
			return ErrNotLeader
		}
		term = 1
		if next.Leader != nil {
			term = next.Leader.Term + 1
		}
		next.Leader = &document.Leader{Replica: e.config.Name, Term: term}
		return nil
	})
	if err != nil {
		return err
	}
	e.term = term
	e.lease.Store(&lease{until, term})
	e.config.Logger.Info("this replica is the leader", "replica", e.config.Name, "term", term)
	notify.Wake(e.elected)
	return nil
}

// giveUp releases the lease, so that another replica can lead at once.
func (e *Election) giveUp(ctx context.Context) {
	if e.lease.Swap(nil) == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := e.config.Store.GiveUp(ctx, e.config.Name); err != nil {
		e.config.Logger.Warn("failed to release the lease; it will expire", "reason", err.Error())
	}
}
