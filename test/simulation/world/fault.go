package world

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// Fault is how a dependency fails.
type Fault int32

// The faults.
const (
	Working    Fault = iota
	Refusing         // calls fail at once
	Hanging          // calls get no answer
	Slow             // calls take slowCall; DNS answers take longer than a call waits
	Unanswered       // only for a store: a change of the document takes effect, but returns an error
)

// slowCall is how long a Slow dependency delays a call.
const slowCall = 2 * time.Second

// Faults has the name of each Fault.
var Faults = []string{"working", "refusing", "hanging", "slow", "unanswered"}

// String returns the fault's name in Faults.
func (f Fault) String() string { return Faults[f] }

// Switch makes a dependency fail. The zero value works.
type Switch struct{ fault atomic.Int32 }

// Set sets the fault.
func (s *Switch) Set(f Fault) { s.fault.Store(int32(f)) }

// Get returns the fault.
func (s *Switch) Get() Fault { return Fault(s.fault.Load()) }

// path is the switches that a call passes.
type path []*Switch

func (p path) has(f Fault) bool {
	for _, s := range p {
		if s.Get() == f {
			return true
		}
	}
	return false
}

// pass returns the error of a call. A call that hangs waits for its whole timeout, even if the dependency recovers.
func (p path) pass(ctx context.Context, timeout time.Duration) error {
	switch {
	case p.has(Refusing):
		return syscall.ECONNREFUSED
	case p.has(Hanging):
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		<-ctx.Done()
		return ctx.Err()
	case p.has(Slow) && !clock.Sleep(ctx, slowCall):
		return ctx.Err()
	}
	return nil
}
