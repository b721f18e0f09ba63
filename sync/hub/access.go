package hub

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// accessInterval is how often the access of all streams is checked.
	accessInterval = time.Second
	// accessGrace is how long a stream stays open after that check has failed. A revocation takes effect before its CRL
	// is signed, and an agent that cannot reconnect would never learn that its own SVID is listed.
	accessGrace = 2 * time.Second
)

// Access tells what the caller of an open stream may still read. Its methods do not block.
type Access interface {
	// Revoked reports whether the caller's identity is revoked. It then gets only trust bundles, CRLs, checkpoints and
	// what Subscriber.PartsForRevoked returns, so that it keeps rejecting the peers that it should.
	Revoked() bool
	// Check returns the error that closes the stream, once its credential no longer authenticates the caller.
	Check() error
}

// accessChecker closes the streams that have lost access, and resumes those of restored identities. One timer serves
// all streams, for as long as there are any.
type accessChecker struct {
	wake func(*stream) // schedules the stream's pending resources

	mu       sync.Mutex // guards the rest
	streams  streamSet
	checking bool // checkAll is scheduled
}

// add checks a stream until it is removed. cancel closes it.
func (c *accessChecker) add(s *stream, cancel context.CancelCauseFunc) {
	if s.access == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.cancel = cancel
	c.streams = collect.Put(c.streams, s, struct{}{})
	if !c.checking {
		c.checking = true
		time.AfterFunc(accessInterval, c.checkAll)
	}
}

// remove reverses add.
func (c *accessChecker) remove(s *stream) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.streams, s)
}

// checkAll checks each stream once, and schedules the next call.
func (c *accessChecker) checkAll() {
	c.mu.Lock()
	streams := slices.Collect(maps.Keys(c.streams))
	c.checking = len(streams) > 0
	c.mu.Unlock()
	for _, s := range streams {
		if err := s.access.Check(); err != nil {
			time.AfterFunc(accessGrace, func() { s.cancel(err) })
		} else if s.withheld.Load() && !s.revoked() {
			s.withheld.Store(false)
			c.wake(s)
		}
	}
	if len(streams) > 0 {
		time.AfterFunc(accessInterval, c.checkAll)
	}
}
