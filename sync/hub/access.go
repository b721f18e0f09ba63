package hub

import (
	"context"
	"maps"
	"slices"
	"time"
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

// revoked reports whether the identity of the stream's caller is revoked. It must be called without the hub's lock.
func (s *stream) revoked() bool { return s.access != nil && s.access.Revoked() }

// watchAccess registers a stream for checkAccess, until it leaves the hub.
func (h *Hub) watchAccess(s *stream, cancel context.CancelCauseFunc) {
	if s.access == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s.cancel = cancel
	if !h.checking {
		h.checking = true
		time.AfterFunc(accessInterval, h.checkAccess)
	}
}

// checkAccess closes the streams that have lost access, and resumes those of restored identities. One timer serves all
// streams, for as long as there are any.
func (h *Hub) checkAccess() {
	h.mu.Lock()
	streams := slices.DeleteFunc(slices.Collect(maps.Keys(h.streams)), func(s *stream) bool { return s.cancel == nil })
	h.checking = len(streams) > 0
	h.mu.Unlock()
	for _, s := range streams {
		if err := s.access.Check(); err != nil {
			time.AfterFunc(accessGrace, func() { s.cancel(err) })
		} else if s.withheld.Load() && !s.revoked() {
			s.withheld.Store(false)
			h.wake(s)
		}
	}
	if len(streams) > 0 {
		time.AfterFunc(accessInterval, h.checkAccess)
	}
}
