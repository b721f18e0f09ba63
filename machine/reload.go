package machine

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	reloadPause   = 200 * time.Millisecond
	reloadTimeout = 2 * time.Second
)

// reloader reads the store for clients whose machine or join token another replica may just have stored. Any
// unauthenticated client can claim that, so the clients share loads, and loads are at least reloadPause apart.
type reloader struct {
	load  func(context.Context)
	fresh func() (confirmed time.Time, outage error) // when the store last confirmed this replica's copy

	mu   sync.Mutex    // guards all below
	next chan struct{} // closed when the load that has not started yet is done; nil if there is none
	last time.Time     // when the last load started
}

// wait returns after a load that started after the call, or when ctx is canceled.
func (r *reloader) wait(ctx context.Context) {
	r.mu.Lock()
	if r.next == nil {
		r.next = make(chan struct{})
		time.AfterFunc(reloadPause-min(time.Since(r.last), reloadPause), r.run)
	}
	done := r.next
	r.mu.Unlock()
	clock.Await(ctx, done)
}

// run does the scheduled load, and releases its waiters.
func (r *reloader) run() {
	r.mu.Lock()
	done := r.next
	r.next = nil
	r.last = time.Now()
	r.mu.Unlock()
	defer close(done)
	ctx, cancel := context.WithTimeout(context.Background(), reloadTimeout)
	defer cancel()
	r.load(ctx)
}

// catchUp reloads the store, and returns nil once this replica has everything that was stored before the call. Without
// that, the replica cannot be sure that a machine or token does not exist, so the error makes the client try another
// replica.
func (r *reloader) catchUp(ctx context.Context) error {
	start := time.Now()
	r.wait(ctx)
	confirmed, outage := r.fresh()
	switch {
	case !confirmed.Before(start):
		return nil
	case ctx.Err() != nil:
		return deny(status.FromContextError(ctx.Err()).Code(), csr.ReasonBusy, "canceled before the store was read")
	}
	return notReady(cmp.Or(outage, errors.New("the store did not answer in time")))
}
