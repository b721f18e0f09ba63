package remote

import (
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Limits on pending connections: those on which no caller with a role has called yet.
const (
	maxPending      = 64
	pendingTime     = 30 * time.Second
	pendingBytes    = 5 << 18 // one request of the largest size, which gRPC reads before the interceptor runs
	pendingRefusals = 8
)

var errPendingBytes = errors.New("too much data from an unauthenticated connection")

// limitedListener bounds what unauthenticated clients can use. When it is full, a new connection replaces the oldest
// pending one of the host that has the most, so that neither idle connections nor one host keep an admin out.
type limitedListener struct {
	net.Listener

	mu      sync.Mutex // guards pending
	pending []*limitedConn
}

func (l *limitedListener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &limitedConn{Conn: raw, listener: l}
	c.host, _, _ = net.SplitHostPort(raw.RemoteAddr().String())
	if evicted := l.add(c); evicted != nil {
		evicted.Close()
	}
	return c, nil
}

// add returns the connection that must make room, if any.
func (l *limitedListener) add(c *limitedConn) (evicted *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.timer = time.AfterFunc(pendingTime, func() { c.Close() })
	l.pending = append(l.pending, c)
	if len(l.pending) <= maxPending {
		return nil
	}
	count := map[string]int{}
	for _, p := range l.pending {
		count[p.host]++
	}
	return slices.MaxFunc(l.pending, func(a, b *limitedConn) int { return count[a.host] - count[b.host] })
}

func (l *limitedListener) remove(c *limitedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.timer.Stop()
	l.pending = slices.DeleteFunc(l.pending, func(p *limitedConn) bool { return p == c })
}

type limitedConn struct {
	net.Conn
	listener *limitedListener
	host     string
	timer    *time.Timer // guarded by the listener

	admitted       atomic.Bool
	read, refusals atomic.Int64
}

func (c *limitedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.admitted.Load() && c.read.Add(int64(n)) > pendingBytes {
		return 0, errPendingBytes
	}
	return n, err
}

func (c *limitedConn) Close() error {
	c.listener.remove(c)
	return c.Conn.Close()
}

func (c *limitedConn) LocalAddr() net.Addr { return watchedAddr{c.Conn.LocalAddr(), c} }

// watchedAddr implements access.Watcher.
type watchedAddr struct {
	net.Addr
	conn *limitedConn
}

func (a watchedAddr) Called(hasRole bool) {
	switch c := a.conn; {
	case hasRole:
		c.refusals.Store(0)
		if !c.admitted.Swap(true) {
			c.listener.remove(c)
		}
	case c.refusals.Add(1) > pendingRefusals: // also once a credential has expired or was revoked
		c.Close()
	}
}
