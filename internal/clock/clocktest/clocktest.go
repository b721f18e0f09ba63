package clocktest

import (
	"context"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"
)

// labels and setLabels read and set the calling goroutine's profiler labels. Goroutines inherit those, so the address
// of a label set identifies a group of goroutines.

//go:linkname labels runtime/pprof.runtime_getProfLabel
func labels() unsafe.Pointer

//go:linkname setLabels runtime/pprof.runtime_setProfLabel
func setLabels(unsafe.Pointer)

var clocks sync.Map // of *Clock, by labels

// Clock is a wall clock that starts out right.
type Clock struct {
	t      testing.TB
	labels unsafe.Pointer
	offset atomic.Int64 // in seconds
}

// New returns a Clock.
func New(t testing.TB) *Clock {
	defer setLabels(labels())
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("clock", t.Name())))
	c := &Clock{t: t, labels: labels()}
	clocks.Store(c.labels, c)
	return c
}

// Set puts the clock ahead of the right time, or behind it if the offset is negative. Zero corrects it.
func (c *Clock) Set(offset time.Duration) {
	if err := installed; err != nil && supported {
		c.t.Fatal(err)
	} else if err != nil {
		c.t.Skip(err)
	}
	c.offset.Store(int64(offset / time.Second))
}

// Offset returns how far the clock is ahead.
func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()) * time.Second }

// Current returns the calling goroutine's Clock, or nil.
func Current() *Clock {
	c, _ := clocks.Load(labels())
	clock, _ := c.(*Clock)
	return clock
}

// Do calls f with this clock. The goroutines that f starts keep it, but functions of time.AfterFunc do not.
func (c *Clock) Do(f func()) {
	defer setLabels(labels())
	setLabels(c.labels)
	f()
}

var processOffset atomic.Int64 // in seconds

// SetProcess puts the clock of all goroutines ahead of the right time. It is for a process that a test has started.
func SetProcess(offset time.Duration) error {
	processOffset.Store(int64(offset / time.Second))
	return installed
}

// runtimeNow is the runtime's function that time.Now called before install redirected it.
var runtimeNow func() (sec int64, nsec int32, mono int64)

// now takes the place of runtimeNow. It adds the offsets of the process and of the calling goroutine's Clock.
func now() (sec int64, nsec int32, mono int64) {
	sec, nsec, mono = runtimeNow()
	sec += processOffset.Load()
	if l := labels(); l != nil {
		if c, ok := clocks.Load(l); ok {
			if mono == 0 { // a bubble has no monotonic clock
				mono = sec*int64(time.Second) + int64(nsec)
			}
			sec += c.(*Clock).offset.Load()
		}
	}
	return sec, nsec, mono
}
