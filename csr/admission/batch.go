package admission

import (
	"runtime"
	"time"
)

// Scope says whose rate limit refused a request.
type Scope int

// The scopes, in the order in which they are checked.
const (
	IdentityScope Scope = iota + 1
	NodeScope
	ServerScope
)

// Allow charges one request to the rate limits, or returns why it is refused. Together with Enter, it is Acquire for a
// batch, whose requests count singly but share a slot.
//
// canWait is set for a renewal that the server itself has asked for (a re-issue). Unless it is urgent, such a request
// leaves half of each burst to the others. Otherwise a re-issue would take every token from new pods.
func (a *Admission) Allow(r Request, canWait bool) (*Busy, Scope) {
	spare := canWait && !r.Urgent()
	if b := limitedByName(a.identity, spare, "identity ", r.Identity); b != nil {
		return b, IdentityScope
	}
	if b := limitedByName(a.node, spare, "node ", r.node()); b != nil {
		return b, NodeScope
	}
	if b := limited(a.global, spare, "the server", ""); b != nil {
		return b, ServerScope
	}
	return nil, 0
}

// Urgent reports whether the caller has no SVID, or is about to have none.
func (r Request) Urgent() bool { return time.Until(r.Expiry) <= dueWithoutSVID }

// TryEnter takes a slot if one is free. On success, the caller must call Release once.
func (a *Admission) TryEnter() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.inFlight >= a.config.MaxInFlight {
		return false
	}
	a.inFlight++
	return true
}

// Yield lets urgent requests overtake a batch, which calls it between its requests while it holds a slot. If an urgent
// request is next in the queue, that request gets the batch's slot, and Yield blocks until the batch has the next slot
// that becomes free.
func (a *Admission) Yield() {
	a.mu.Lock()
	if next := a.waiting.peek(); next == nil || time.Until(next.due) > dueWithoutSVID {
		a.mu.Unlock()
		runtime.Gosched() // a request that has a slot may be waiting for the CPU
		return
	}
	back := make(chan struct{})
	a.yielded = append(a.yielded, back)
	a.serve(a.waiting.Next())
	a.mu.Unlock()
	<-back
}
