package podauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/singleflight"
)

// calls bounds how many requests of one sort run at once and how long each may take, its wait for a slot included.
type calls[T any] struct {
	slots   chan struct{}
	timeout time.Duration
	flight  *singleflight.Group
}

func newCalls[T any](limit int, timeout time.Duration) calls[T] {
	return calls[T]{make(chan struct{}, limit), timeout, new(singleflight.Group)}
}

// run waits for a slot, and calls f in it.
func (c calls[T]) run(ctx context.Context, f func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
		// The slot may have become free because an earlier call timed out, at about the time when this one does.
		// Compare with the deadline, whose timer may not have fired yet, so as not to ask a hanging server once more
		// for nothing.
		if deadline, _ := ctx.Deadline(); time.Now().Before(deadline) {
			return f(ctx)
		}
	case <-ctx.Done():
	}
	var zero T
	return zero, fmt.Errorf("waiting for one of %d concurrent calls to finish: %w",
		cap(c.slots), cmp.Or(ctx.Err(), context.DeadlineExceeded))
}

// shared is run, except that calls with the same key share one call of f. A caller that goes away does not end it for
// the others.
func (c calls[T]) shared(ctx context.Context, key string, f func(context.Context) (T, error)) (T, error) {
	ch := c.flight.DoChan(key, func() (any, error) { return c.run(context.WithoutCancel(ctx), f) })
	select {
	case r := <-ch:
		v, ok := r.Val.(T)
		if !ok && r.Err == nil {
			r.Err = errors.New("no response")
		}
		return v, r.Err
	case <-ctx.Done():
		var zero T
		return zero, ctx.Err()
	}
}
