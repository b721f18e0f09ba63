package federation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// Times between polls.
const (
	// MinRefreshHint and MaxRefreshHint limit refresh hints, so that a peer can neither cause excessive polling nor stop
	// it.
	MinRefreshHint = time.Minute
	MaxRefreshHint = time.Hour

	// An unknown authority triggers an early fetch, at least this long after the previous one. The interval doubles
	// while nothing changes, so that forged certificates cannot cause constant fetching.
	unknownEvery = time.Minute
	unknownMost  = 16 * time.Minute

	watchLease = time.Second      // how often a follower checks whether it should poll
	spread     = 10 * time.Second // window for the first polls, if a bundle already exists
	atATime    = 8                // concurrent fetches
)

// PollerConfig configures a Poller.
type PollerConfig struct {
	Clients []*Client                    // one for each trust domain
	Replica interface{ IsLeader() bool } // only the leader polls
	Store   Store
	Logger  *slog.Logger
}

// Store keeps the bundles that a Poller fetches.
type Store interface {
	// RefreshHint returns the hint of the stored bundle, or 0 if it has none, and whether a bundle is stored.
	RefreshHint(trust.Domain) (hint time.Duration, have bool)
	// Take stores a fetched bundle unless it is older than the current one, and reports whether anything changed.
	// polled is true for a scheduled poll and false for a fetch on request.
	Take(ctx context.Context, r Relationship, b *spiffebundle.Bundle, polled bool) (changed bool, err error)
}

// ErrElsewhere is returned by Take if another process has taken over polling. It is not a failure of the relationship.
var ErrElsewhere = errors.New("another replica is polling")

// Poller fetches bundles when they are due. A failing relationship does not affect the others.
type Poller struct {
	config  PollerConfig
	order   []*polledRelationship
	wake    chan struct{} // has room for one
	running chan struct{} // a semaphore for concurrent fetches

	mu     sync.Mutex // guards polled, and each relationship's fields except client and lock
	polled bool       // this replica was the leader in the last pass
}

// polledRelationship is the schedule and the status of one relationship.
type polledRelationship struct {
	client *Client
	lock   chan struct{} // held during a fetch

	begun  time.Time // when the latest fetch began
	due    time.Time // when the leader polls it next
	soon   time.Time // when it is fetched because of an unknown authority; zero: no need
	misses int       // fetches for an unknown authority since the bundle last changed
	status Status
}

// Status is the state of a relationship.
type Status struct {
	Relationship Relationship
	LastSuccess  time.Time // as far as this process knows, which is since its start; zero: none
	LastTry      time.Time
	Next         time.Time // zero: not by this process
	Error        string    // of the last try; empty if it worked
	Failures     uint64    // since the start
}

// NewPoller makes a poller that has fetched nothing.
func NewPoller(c PollerConfig) *Poller {
	p := &Poller{config: c, wake: make(chan struct{}, 1), running: make(chan struct{}, atATime)}
	for _, one := range c.Clients {
		p.order = append(p.order, &polledRelationship{
			client: one, lock: make(chan struct{}, 1), status: Status{Relationship: one.Relationship()},
		})
	}
	return p
}

// Run polls while this replica is the leader, until ctx is canceled. Any replica makes the fetches that Unknown
// requests.
func (p *Poller) Run(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	if len(p.order) == 0 {
		return nil
	}
	return task.Loop{Wake: p.wake}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		return p.start(ctx, &all), nil
	})
}

// start begins the fetches that are due and returns the time until the next one.
func (p *Poller) start(ctx context.Context, all *sync.WaitGroup) time.Duration {
	isLeader := p.config.Replica.IsLeader()
	now := time.Now()
	wait := MaxRefreshHint
	if !isLeader {
		wait = watchLease
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if isLeader && !p.polled {
		for _, r := range p.order {
			r.due = now.Add(p.first(r))
		}
	}
	p.polled = isLeader
	for _, r := range p.order {
		requested := !r.soon.IsZero() && !now.Before(r.soon)
		if !requested && (!isLeader || now.Before(r.due)) {
			if isLeader {
				wait = min(wait, r.due.Sub(now))
			}
			if !r.soon.IsZero() {
				wait = min(wait, r.soon.Sub(now))
			}
			continue
		}
		if !tryAcquire(p.running) { // the end of any fetch wakes us
			break
		}
		if !tryAcquire(r.lock) { // the end of its current fetch wakes us
			<-p.running
			continue
		}
		r.begun = now
		r.soon = time.Time{}
		all.Go(func() {
			defer notify.Wake(p.wake)
			defer func() { <-p.running; <-r.lock }()
			p.poll(ctx, r, isLeader, requested) // what is wrong is in the status and the log
		})
	}
	return wait
}

func tryAcquire(c chan struct{}) bool {
	select {
	case c <- struct{}{}:
		return true
	default:
		return false
	}
}

// first returns the delay before the first poll: none if there is no bundle yet.
func (p *Poller) first(r *polledRelationship) time.Duration {
	if _, have := p.config.Store.RefreshHint(r.client.Relationship().Domain); !have {
		return 0
	}
	return random.N(spread)
}

// every returns the delay until the next fetch: at most the hint, with jitter. A failed fetch does not change it
// (SPIFFE Federation, section 4.3). Without any bundle, the shortest interval applies.
func (p *Poller) every(r *polledRelationship) time.Duration {
	hint, have := p.config.Store.RefreshHint(r.client.Relationship().Domain)
	switch {
	case !have:
		hint = MinRefreshHint
	case hint <= 0:
		hint = document.DefaultRefreshHint
	}
	hint = min(max(hint, MinRefreshHint), MaxRefreshHint)
	return hint - random.N(hint/10)
}

// poll fetches and stores a bundle once, and updates the schedule and the status. requested is set if an unknown
// authority has caused the fetch. Caller holds the relation's lock.
func (p *Poller) poll(ctx context.Context, r *polledRelationship, isLeader, requested bool) error {
	begun := time.Now()
	b, err := r.client.Fetch(ctx)
	changed := false
	if err == nil {
		changed, err = p.config.Store.Take(ctx, r.client.Relationship(), b, isLeader && !requested)
	}
	if err != nil && ctx.Err() != nil {
		return err // canceled, which says nothing about the endpoint
	}
	every := p.every(r)
	td := r.client.Relationship().Domain.String()
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &r.status
	s.LastTry = begun
	r.due = time.Now().Add(every)
	switch {
	case errors.Is(err, ErrElsewhere):
		return err
	case changed:
		r.misses = 0
	case requested:
		r.misses++
	}
	if err != nil {
		s.Error = err.Error()
		s.Failures++
		p.config.Logger.Warn("federated bundle refresh failed; keeping the previous bundle",
			"trust_domain", td, "reason", err.Error())
		return err
	}
	if s.Error != "" {
		p.config.Logger.Info("federated bundle refresh recovered", "trust_domain", td)
	}
	s.LastSuccess = time.Now()
	s.Error = ""
	return nil
}

// Unknown reports that a peer's certificate did not verify against the known roots of its trust domain, which may have
// been replaced. It schedules a rate-limited fetch and returns immediately. Domains without a relationship are ignored.
func (p *Poller) Unknown(td trust.Domain) {
	r := p.of(td)
	if r == nil {
		return
	}
	now := time.Now()
	p.mu.Lock()
	spacing := backoff.Backoff{Initial: unknownEvery, Max: unknownMost}
	at := clock.Later(now, r.begun.Add(spacing.Delay(r.misses)))
	if r.soon.IsZero() || at.Before(r.soon) {
		r.soon = at
	}
	p.mu.Unlock()
	notify.Wake(p.wake)
}

// Refresh fetches a trust domain's bundle now, on any replica. The zero Domain means all. The error names those that
// failed.
func (p *Poller) Refresh(ctx context.Context, td trust.Domain) error {
	if !td.IsZero() {
		r := p.of(td)
		if r == nil {
			return fmt.Errorf(
				"cannot fetch the bundle of trust domain %s: it is not listed under `federation` in the config", td)
		}
		return p.refresh(ctx, r)
	}
	errs := make([]error, len(p.order))
	var g errgroup.Group
	g.SetLimit(atATime)
	for i, r := range p.order {
		g.Go(func() error {
			errs[i] = p.refresh(ctx, r)
			return nil
		})
	}
	g.Wait()
	return errors.Join(errs...)
}

func (p *Poller) refresh(ctx context.Context, r *polledRelationship) error {
	select {
	case r.lock <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer notify.Wake(p.wake)
	defer func() { <-r.lock }()
	p.mu.Lock()
	r.begun = time.Now()
	p.mu.Unlock()
	return p.poll(ctx, r, false, false)
}

func (p *Poller) of(td trust.Domain) *polledRelationship {
	return collect.Find(p.order, func(r *polledRelationship) bool { return r.client.Relationship().Domain == td })
}

// Status returns the state of each relationship, in the order of the clients.
func (p *Poller) Status() []Status {
	isLeader := p.config.Replica.IsLeader()
	p.mu.Lock()
	defer p.mu.Unlock()
	var all []Status
	for _, r := range p.order {
		s := r.status
		if isLeader && p.polled {
			s.Next = r.due
		}
		if !r.soon.IsZero() && (s.Next.IsZero() || r.soon.Before(s.Next)) {
			s.Next = r.soon
		}
		all = append(all, s)
	}
	return all
}
