package storetest

import (
	"io"
	"net"
	"sync"
	"testing"
)

// Proxy forwards TCP connections to a store until the test ends, and can simulate network failures.
type Proxy struct {
	Addr string // host:port

	network, to string
	listener    net.Listener

	mu    sync.Mutex        // guards what follows
	conns map[net.Conn]bool // the open connections; false for those that Lose has made dead
	cut   bool              // new connections are closed at once
	gate  chan struct{}     // set by Hang; forwarding waits until it is closed
}

// NewProxy returns a proxy that forwards to an address.
func NewProxy(t testing.TB, network, to string) *Proxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{Addr: l.Addr().String(), network: network, to: to, listener: l, conns: map[net.Conn]bool{}}
	go p.accept()
	t.Cleanup(func() {
		l.Close()
		p.Cut()
	})
	return p
}

// Cut closes all connections, and each new one until Mend.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = true
	p.open()
	for c := range p.conns {
		c.Close()
	}
}

// Hang holds back all data, on old and new connections, until Mend. It closes none.
func (p *Proxy) Hang() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.gate == nil {
		p.gate = make(chan struct{})
	}
}

// Lose makes the existing connections drop their data silently. New ones work.
func (p *Proxy) Lose() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		p.conns[c] = false
	}
}

// Mend undoes Cut and Hang. The data that was held back is delivered first.
func (p *Proxy) Mend() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = false
	p.open()
}

// open releases the data that Hang holds back. The caller holds mu.
func (p *Proxy) open() {
	if p.gate != nil {
		close(p.gate)
		p.gate = nil
	}
}

func (p *Proxy) accept() {
	for {
		c, err := p.listener.Accept()
		if err != nil {
			return
		}
		if p.add(c) {
			go p.lead(c)
		}
	}
}

// add registers a connection. If the proxy is cut, it closes the connection instead and returns false.
func (p *Proxy) add(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cut {
		c.Close()
		return false
	}
	p.conns[c] = true
	return true
}

// lead connects a client to the store, and forwards in both directions until one of them ends.
func (p *Proxy) lead(in net.Conn) {
	defer p.forget(in)
	out, err := net.Dial(p.network, p.to)
	if err != nil || !p.add(out) {
		return
	}
	defer p.forget(out)
	done := make(chan struct{}, 2)
	for _, way := range [][2]net.Conn{{in, out}, {out, in}} {
		go func() {
			p.copy(way[1], way[0], in)
			done <- struct{}{}
		}()
	}
	<-done
}

// copy forwards one direction. in is the client's connection, whose entry in conns says whether the pair is dead.
func (p *Proxy) copy(to io.Writer, from io.Reader, in net.Conn) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		p.mu.Lock()
		gate := p.gate
		works := p.conns[in]
		p.mu.Unlock()
		if !works && err == nil {
			continue // drop the data
		}
		if gate != nil {
			<-gate
		}
		if _, werr := to.Write(buf[:n]); err != nil || werr != nil {
			return
		}
	}
}

func (p *Proxy) forget(c net.Conn) {
	c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}
