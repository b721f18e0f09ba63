package replica

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/notify"
)

// Run watches the store and competes for the lease until ctx is canceled. It then releases the lease.
func (h *Replica) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { h.Election.run(ctx) })
	wg.Go(func() { h.suspension.keepPulse(ctx) })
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
	if err := h.mark.put(h.snapshot.Load(), h.data); err == nil && h.Ours(h.snapshot.Load()) == nil {
		if err := h.register(ctx); err != nil { // this replica may have been declared dead
			h.config.Logger.Error("this replica is not registered in the authority document", "reason", err.Error())
		}
	}
}
