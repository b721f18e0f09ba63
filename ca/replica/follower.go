package replica

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// Follower keeps state that the document authenticates but does not contain. It loads that state for a document, and
// returns a function that puts it to use. A replica adopts a document only together with that state. An error that
// wraps ErrRolledBack means that the stored state does not match the document.
//
// Both functions are called under the change lock. adopt is not called if the document is not stored.
type Follower func(ctx context.Context, d *document.Document) (adopt func(), err error)

// Attach sets the follower, and gives it the newest document. Call it once, before Run.
func (h *Replica) Attach(ctx context.Context, f Follower) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	h.follower = f
	was := h.snapshot.Load()
	adopt, err := f(ctx, was)
	if err == nil {
		adopt()
		return nil
	}
	if errors.Is(err, ErrRolledBack) { // the state may be that of a newer document
		if failed := h.reload(ctx); failed != nil || h.snapshot.Load() != was {
			return failed
		}
	}
	return err
}

// Confirm returns nil once this replica has every version that was stored before the call.
func (h *Replica) Confirm(ctx context.Context) error {
	if err := h.acquire(ctx); err != nil {
		return err
	}
	defer h.release()
	return h.reload(ctx)
}

// prepare has the follower, if there is one, load its state for a document.
func (h *Replica) prepare(ctx context.Context, d *document.Document) (adopt func(), err error) {
	if h.follower == nil {
		return func() {}, nil
	}
	return h.follower(ctx, d)
}

// errOutpaced means that other replicas changed the state faster than this one could read it.
var errOutpaced = errors.New("the state changed during every attempt to read it")

// reload adopts the stored document if it is newer. Caller holds the lock or has exclusive access. The follower's state
// may already belong to a later document than the one just read. After such a mismatch, reload reads the store again,
// and fails only if the version is still the same.
func (h *Replica) reload(ctx context.Context) error {
	var mismatch error // between the follower's state and version tried
	var tried uint64
	for n := 0; ; n++ {
		begun := time.Now()
		timed, cancel := context.WithTimeout(ctx, loadTimeout)
		data, version, err := h.config.Store.Load(timed)
		cancel()
		var next *document.Document
		answered := err == nil // if so, an error is a rejected document and not an outage
		switch {
		case !answered:
		case mismatch != nil && version == tried:
			err = mismatch
		case n == maxTries:
			err = errOutpaced
			answered = false
		default:
			next, err = h.newer(data, version)
		}
		if next != nil {
			var adopt func()
			if adopt, err = h.prepare(ctx, next); errors.Is(err, ErrRolledBack) {
				// an error only if the document has not changed meanwhile
				mismatch = err
				tried = version
				continue
			}
			if answered = err == nil; answered {
				adopt()
				h.adopt(ctx, next, data, false)
			}
		}
		if answered || ctx.Err() == nil { // otherwise the caller canceled, which is not a store failure
			h.confirm(begun, err, answered)
		}
		return err
	}
}
