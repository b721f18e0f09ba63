package xds

import (
	"errors"
	"io"
	"sync"
)

// Pump keeps one stream up to date. Its only standing goroutine is the handler's, which waits for requests; changes wake it for one turn.
type Pump[V any] struct {
	Wakes *Hub
	// Source returns what there is now, and a channel that is closed once that is something else.
	Source func() (V, <-chan struct{})
	// After is told what a turn has brought the stream up to; Ended that nothing is sent any more. Both may be nil.
	After func(V)
	Ended func()

	waiter Waiter
	mu     sync.Mutex    // held for a whole turn, sending included: one response is out before the next is made
	push   func(V) error // sends what is new; nil before the stream is followed, and once it has ended
}

// turn takes in what a request changes, sends what is new, and waits for the next change. A change that comes while
// a slow client holds up a turn is not queued: the next turn takes what there is at its moment.
func (p *Pump[V]) turn(request func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.push == nil {
		return nil
	}
	if err := request(); err != nil {
		return err
	}
	now, changed := p.Source()
	if err := p.push(now); err != nil {
		return err
	}
	if p.After != nil {
		p.After(now)
	}
	p.Wakes.Wait(&p.waiter, changed)
	return nil
}

// Wake takes a turn because of a change. If sending fails, gRPC has ended the stream, which the handler notices.
func (p *Pump[V]) Wake() { _ = p.turn(func() error { return nil }) }

// end makes sure that nothing is sent any more.
func (p *Pump[V]) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.push = nil
	if p.Ended != nil {
		p.Ended()
	}
	p.Wakes.Leave(&p.waiter)
}

// Follow runs one stream until its client or the server ends it: each request goes to handle, and after that, and
// whenever there is something else, push brings the client up to date. The two are never called at once.
func Follow[Req, V any](in interface{ Recv() (Req, error) }, p *Pump[V], handle func(Req) error, push func(V) error) error {
	defer p.end()
	p.mu.Lock()
	p.push, p.waiter.Wake = push, p.Wake
	p.mu.Unlock()
	for {
		r, err := in.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := p.turn(func() error { return handle(r) }); err != nil {
			return err
		}
	}
}
