package hub

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// switchedAccess is an Access that the test revokes and withdraws.
type switchedAccess struct{ revoked, lost atomic.Bool }

func (a *switchedAccess) Revoked() bool { return a.revoked.Load() }

func (a *switchedAccess) Check() error {
	if a.lost.Load() {
		return errors.New("access lost")
	}
	return nil
}

func TestStreamsAreResumedWhenRestoredAndClosedWithoutAccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var woken atomic.Int32
		c := &accessChecker{wake: func(*stream) { woken.Add(1) }}
		access := new(switchedAccess)
		s := &stream{access: access}
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		access.revoked.Store(true)
		s.withheld.Store(true)
		c.add(s, cancel)
		time.Sleep(5 * accessInterval / 2)
		eq(t, "woken while revoked", woken.Load(), 0)
		access.revoked.Store(false)
		time.Sleep(2 * accessInterval)
		eq(t, "woken once restored", woken.Load(), 1)
		access.lost.Store(true)
		time.Sleep(accessGrace)
		eq(t, "closed within the grace period", ctx.Err() != nil, false)
		time.Sleep(accessInterval)
		eq(t, "closed after it", ctx.Err() != nil, true)
		c.remove(s)
		time.Sleep(accessInterval)
		c.mu.Lock()
		defer c.mu.Unlock()
		eq(t, "checking without streams", c.checking, false)
	})
}
