package hub

import (
	"context"
	"sync"
	"sync/atomic"
)

// Standing records whether this replica is behind: another replica has published roots or CRLs that this one cannot.
// Package handover decides that, and package csr acts on it. The zero value is a replica that is not behind.
type Standing struct {
	behind atomic.Bool

	mu       sync.Mutex         // guards the rest
	next     context.Context    // canceled by the next HandOver; nil until it is asked for
	handOver context.CancelFunc // cancels next
}

// Behind reports whether agents should prefer another replica.
func (s *Standing) Behind() bool { return s.behind.Load() }

// SetBehind sets the result of Behind.
func (s *Standing) SetBehind(behind bool) { s.behind.Store(behind) }

// UntilHandOver returns a context that the next HandOver cancels.
func (s *Standing) UntilHandOver() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next, s.handOver = context.WithCancel(context.Background())
	}
	return s.next
}

// HandOver asks the callers of all open streams to reconnect.
func (s *Standing) HandOver() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		s.handOver()
		s.next = nil
	}
}
