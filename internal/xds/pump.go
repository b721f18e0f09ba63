// Package xds owns what all xDS streams of the agent do alike: they take turns, in which they hear a request or look what is new, and they know
// which response an answer is to.
//
// It refuses to send two things at once. What is sent is not its business.
package xds

import (
	"errors"
	"io"
	"slices"
	"strconv"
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

const maxFlights = 64 // responses without an answer that are remembered

// Flights are the responses of a stream that await their ACK or NACK. The zero value has none.
type Flights[I any] struct {
	nonce uint64
	open  []flight[I]
}

type flight[I any] struct {
	nonce string
	items []I
}

// Launch gives a response its nonce and remembers what is in it.
func (f *Flights[I]) Launch(items []I) (nonce string) {
	f.nonce++
	nonce = strconv.FormatUint(f.nonce, 16)
	if f.open = append(f.open, flight[I]{nonce, items}); len(f.open) > maxFlights {
		f.open = slices.Delete(f.open, 0, 1)
	}
	return nonce
}

// Land returns what was in the response with this nonce (nil if that has been answered before), and false if the answer is stale. State of
// the world (last): it is stale unless it is to the last response. Delta: it counts for its own response, whatever was sent since.
func (f *Flights[I]) Land(nonce string, last bool) ([]I, bool) {
	if last && nonce != strconv.FormatUint(f.nonce, 16) {
		return nil, false
	}
	i := slices.IndexFunc(f.open, func(x flight[I]) bool { return x.nonce == nonce })
	if i < 0 { // a request with new names goes under the nonce of the last response
		return nil, true
	}
	items := f.open[i].items
	f.open = slices.Delete(f.open, 0, i+1)
	return items, true
}
