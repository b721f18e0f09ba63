package evidence

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// InFlight counts the calls in progress, whose consumers are not in the ledger yet. Its methods are safe for concurrent
// use.
type InFlight struct {
	calls sync.Map // *Calls by callKey
	// entering counts the calls that have not selected their issuer yet, and so are not in calls.
	entering atomic.Int64
}

// callKey is the issuer and the bundle generation that a call uses.
type callKey struct {
	issuer     string
	generation uint64
}

// Calls counts the calls in progress that use one issuer and one bundle generation.
type Calls struct{ n atomic.Int64 }

// Enter counts a call that may also use a second issuer. It must be called from the callback of the function Enter.
func (c *Calls) Enter() { c.n.Add(1) }

// Leave finishes a call. Its certificates must have been recorded in the ledger.
func (c *Calls) Leave() { c.n.Add(-1) }

// Calls returns the counter for an issuer ID in hex and a bundle generation.
func (f *InFlight) Calls(issuer string, generation uint64) *Calls {
	if c, ok := f.calls.Load(callKey{issuer, generation}); ok {
		return c.(*Calls)
	}
	c, _ := f.calls.LoadOrStore(callKey{issuer, generation}, new(Calls))
	return c.(*Calls)
}

// Enter begins a call: of selects the issuer and returns its Calls, or nil if there is none. A scan of the counters
// that follows a change of issuer misses no call that began with the previous issuer.
func Enter[T any](f *InFlight, of func() (T, *Calls)) T {
	f.entering.Add(1)
	defer f.entering.Add(-1)
	x, c := of()
	if c != nil {
		c.n.Add(1)
	}
	return x
}

// awaitEntering waits until no call is between selecting its issuer and incrementing its counter, which takes
// nanoseconds. It returns false if it gives up.
func (f *InFlight) awaitEntering() bool {
	for range 10_000 {
		if f.entering.Load() == 0 {
			return true
		}
		runtime.Gosched()
	}
	return false
}

// inUse returns the keys that have calls in progress. It must follow awaitEntering.
func (f *InFlight) inUse() (all []callKey) {
	f.calls.Range(func(k, c any) bool {
		if c.(*Calls).n.Load() > 0 {
			all = append(all, k.(callKey))
		}
		return true
	})
	return all
}
