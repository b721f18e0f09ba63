// Package admission controls overload: it limits concurrent requests and TLS handshakes, orders the requests that
// wait, and tells rejected callers when to retry.
//
// Under contention, nodes take turns, and so do the identities on each node (see Queue). Within a round, the request
// that is due first goes first:
//   - A request from a caller with an SVID is due when that expires.
//   - Any other is due shortly after it arrives, because a new pod cannot work without its first SVID, and a caller
//     whose SVID has expired already has an outage.
//
// After an outage, SVIDs that are about to expire are thus renewed first, then callers without one are served, then
// the rest in order of expiry.
//
// The expiry comes from the request or from the unverified client certificate: verifying that would add a fifth to the
// cost of an issuance just when the server is overloaded. A false expiry gains nothing, since any caller can get a real
// SVID that expires in five seconds, and its node still has one turn per round.
//
// A request is rejected if it waits too long or the queue is full. In a full queue, a request that is due late, or is
// from a crowded node, yields to the new one. The retry hint is computed from the current throughput, the queue's
// length and the hints already given.
package admission

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/internal/limits"
)

// Defaults of Config.
const (
	DefaultMaxInFlight = 128 // far above the cores: most of an issuance is waiting for the log
	DefaultMaxQueue    = 10_000
	DefaultMaxWait     = 5 * time.Second
)

// dueWithoutSVID is how long after its arrival a request from a caller without an SVID is due.
const dueWithoutSVID = 15 * time.Second

// Config limits the server's load. Concurrency and queueing are always limited, rates only if set.
type Config struct {
	MaxInFlight int           // concurrent requests; 0 = 128
	MaxQueue    int           // queued requests; 0 = 10,000
	MaxWait     time.Duration // longest wait; 0 = 5s

	PerIdentity, PerNode, Global Rate
}

// Request identifies a caller.
type Request struct {
	Node     string // empty if not known
	Identity string
	Expiry   time.Time // unverified expiry of the caller's SVID, or zero
}

// node returns the key of the caller's node. A caller without a known node counts as its own node.
func (r Request) node() string {
	if r.Node == "" {
		return "identity " + r.Identity
	}
	return r.Node
}

// Busy is the error of an overloaded server.
type Busy struct {
	Detail     string
	RetryAfter time.Duration
}

// Error returns the detail.
func (b *Busy) Error() string { return b.Detail }

// Admission admits requests. Its methods are safe for concurrent use.
type Admission struct {
	config   Config
	global   *rate.Limiter
	identity *limits.Rate[string]
	node     *limits.Rate[string]

	mu       sync.Mutex        // guards all below
	inFlight int               // slots that are taken
	queued   int               // items in waiting
	waiting  *Queue[chan bool] // each receives one value: true when it gets a slot, false when it is evicted
	yielded  []chan struct{}   // batches that wait to get their slot back; see Yield
	pace     pace              // computes the retry hints
}

// New returns an admission with all slots free.
func New(c Config) *Admission {
	if c.MaxInFlight <= 0 {
		c.MaxInFlight = DefaultMaxInFlight
	}
	if c.MaxQueue <= 0 {
		c.MaxQueue = DefaultMaxQueue
	}
	if c.MaxWait <= 0 {
		c.MaxWait = DefaultMaxWait
	}
	a := &Admission{
		config: c, identity: c.PerIdentity.perName(), node: c.PerNode.perName(),
		waiting: NewQueue[chan bool](),
	}
	if c.Global.PerSecond > 0 {
		a.global = c.Global.limiter()
	}
	return a
}

// Acquire waits for a slot. On success, the caller must call Release once. The error is a *Busy or that of ctx.
func (a *Admission) Acquire(ctx context.Context, r Request) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if refused, _ := a.Allow(r, false); refused != nil {
		return refused
	}
	return a.Enter(ctx, r)
}

// Enter waits for a slot as Acquire does, but does not apply the rate limits.
func (a *Admission) Enter(ctx context.Context, r Request) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	a.mu.Lock()
	if a.inFlight < a.config.MaxInFlight {
		a.inFlight++
		a.mu.Unlock()
		return nil
	}
	r.Node = r.node()
	now := time.Now()
	due := due(r.Expiry, now)
	if a.queued >= a.config.MaxQueue {
		evicted := a.waiting.GivesWay(r.Node, due)
		if evicted == nil {
			defer a.mu.Unlock()
			return a.full()
		}
		a.waiting.Remove(evicted)
		a.queued--
		evicted.Value <- false
	}
	if a.queued == 0 {
		a.pace.begin(now)
	}
	a.queued++
	item := a.waiting.Push(r.Node, r.Identity, due, make(chan bool, 1))
	a.mu.Unlock()
	return a.wait(ctx, item)
}

// full returns the error for a full queue. The caller holds mu.
func (a *Admission) full() *Busy {
	return a.busy(fmt.Sprintf("%d requests are already queued", a.config.MaxQueue))
}

// due returns the due time of a request that arrives now.
func due(expiry, now time.Time) time.Time {
	if now.Before(expiry) {
		return expiry
	}
	return now.Add(dueWithoutSVID)
}

// maxWaitFor returns how long a request may be queued: slightly less than its deadline, so that the caller gets a retry
// hint instead of a timeout, and no slot goes to a caller that is about to give up.
func (a *Admission) maxWaitFor(ctx context.Context) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return min(a.config.MaxWait, time.Until(end)*9/10)
	}
	return a.config.MaxWait
}

// wait blocks until a queued request gets a slot, is evicted, has waited too long or is canceled.
func (a *Admission) wait(ctx context.Context, item *Item[chan bool]) error {
	maxWait := a.maxWaitFor(ctx)
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	var evicted, timedOut bool
	select {
	case admitted := <-item.Value:
		if admitted {
			return nil
		}
		evicted = true
	case <-timer.C:
		timedOut = true
	case <-ctx.Done():
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	select {
	case admitted := <-item.Value: // the verdict came just as the wait ended
		if admitted {
			return nil
		}
		evicted = true
	default:
	}
	if evicted {
		return a.full()
	}
	// Remove a canceled request now. The next free slot may be a long time away if the audit log's disk hangs.
	a.waiting.Remove(item)
	a.queued--
	if timedOut {
		return a.busy(fmt.Sprintf("no slot became free within %s", maxWait.Round(time.Millisecond)))
	}
	return ctx.Err()
}

// Release passes the slot to a batch that has yielded its own, or else to the next queued request, or frees it.
func (a *Admission) Release() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.yielded) > 0 {
		close(a.yielded[0])
		a.yielded = a.yielded[1:]
	} else if next := a.waiting.Next(); next != nil {
		a.serve(next)
	} else {
		a.inFlight--
	}
}

// serve gives a slot to a request that was taken from the queue. The caller holds mu.
func (a *Admission) serve(next *Item[chan bool]) {
	a.queued--
	a.pace.served(time.Now())
	next.Value <- true
}

// State returns the number of requests in progress, and the number of queued ones twice: from the counter, and from the
// queue itself. The two must be equal.
func (a *Admission) State() (inFlight, queued, waiting int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for range a.waiting.All() {
		waiting++
	}
	return a.inFlight, a.queued, waiting
}

// busy returns an overload error with a retry hint. The caller holds mu.
func (a *Admission) busy(detail string) *Busy {
	return &Busy{detail, a.pace.retry(time.Now(), a.queued, a.config.MaxWait)}
}
