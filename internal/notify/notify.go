// Package notify broadcasts changes to any number of waiters.
//
// A Table also holds a keyed set of values, whose changes any number of readers watch.
package notify

import "sync"

// Signal announces that something changed. The zero value is ready, and it is safe for concurrent use.
type Signal struct {
	mu      sync.Mutex
	guarded Guarded
}

// Next returns a channel that the next call of Notify closes. Call it before reading the state that it guards.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.guarded.Next()
}

// Notify wakes all waiters.
func (s *Signal) Notify() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.guarded.Notify()
}

// Guarded is a Signal without a lock of its own, and the size of a pointer. Both methods need the exclusive lock of the
// state that it belongs to.
type Guarded struct{ next chan struct{} }

// Next returns a channel that the next call of Notify closes.
func (g *Guarded) Next() <-chan struct{} {
	if g.next == nil {
		g.next = make(chan struct{})
	}
	return g.next
}

// Notify wakes all waiters.
func (g *Guarded) Notify() {
	if g.next != nil {
		close(g.next)
		g.next = nil
	}
}

// Wake wakes the one goroutine that receives from c, without waiting for it. c must have a buffer of one, which keeps
// the call for a receiver that is busy.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
