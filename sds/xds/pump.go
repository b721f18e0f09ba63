package xds

import (
	"errors"
	"io"
	"sync"
)

// Pump keeps one stream up to date. Its only long-lived goroutine is the gRPC handler's, which waits for requests. Each
// request or change triggers one turn.
type Pump[V any] struct {
	Wakes *Hub
	// Source returns the current data and a channel that is closed when it changes.
	Source func() (V, <-chan struct{})
	// After is called with the data of each completed turn, and Ended when the stream closes. Both are optional.
	After func(V)
	Ended func()

	waiter Waiter
	mu     sync.Mutex    // held for a whole turn, including the send, so that responses are serialized
	push   func(V) error // sends updates; nil before Serve starts and after it returns
}

// turn applies a request, sends any updates, and registers for the next change. Changes are not queued while a slow
// client blocks a turn: the next turn uses the latest data.
func (p *Pump[V]) turn(request func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.push == nil {
		return nil
	}
	if err := request(); err != nil {
		return err
	}
	data, changed := p.Source()
	if err := p.push(data); err != nil {
		return err
	}
	if p.After != nil {
		p.After(data)
	}
	p.Wakes.Wait(&p.waiter, changed)
	return nil
}

// Wake runs a turn without a request. If sending fails, gRPC has closed the stream, which the handler notices.
func (p *Pump[V]) Wake() { _ = p.turn(func() error { return nil }) }

// end prevents any further sends.
func (p *Pump[V]) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.push = nil
	if p.Ended != nil {
		p.Ended()
	}
	p.Wakes.Leave(&p.waiter)
}

// Serve runs a stream until it closes. It calls handle for each request, and calls push after each request and each
// change to bring the client up to date. The two never run concurrently.
func Serve[Req, V any](
	in interface{ Recv() (Req, error) }, p *Pump[V], handle func(Req) error, push func(V) error,
) error {
	defer p.end()
	p.mu.Lock()
	p.push = push
	p.waiter.Wake = p.Wake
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
