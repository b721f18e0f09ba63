package limits

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/peer"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/sys"
)

// This file limits the connections of a listener. A connection is pending until it has carried an authenticated call.
// On an HTTP listener, it always is. Pending connections are limited in number and in memory. To make room, the
// listener closes one from the source (usually a host) that holds the most.
const (
	// maxPending limits the pending connections of a gRPC listener. It also limits the authenticated connections of
	// each caller.
	maxPending = 1024
	// maxPendingBytes limits their memory. Each counts as connectionBytes, plus what a gRPC client has sent.
	maxPendingBytes = 32 << 20
	connectionBytes = 24 << 10
	// filesPerPending is the number of file descriptors that a process needs for each pending connection of a listener.
	// A server has up to eight TCP listeners, which therefore leave it half of its descriptors.
	filesPerPending = 16
	// youngTime is how long an honest client may need to authenticate. A pending connection below that age is young.
	youngTime = 5 * time.Second
	// acceptWait is the longest that a full listener waits at once for young connections to leave. In the long run, it
	// waits for at most a tenth of the time. If it waited more, a flood would hold honest clients in the kernel's queue
	// until they give up.
	acceptWait = time.Second
	// maxRefusals is the number of calls in a row that Refused allows a connection.
	maxRefusals = 8
	// ackTimeout is how long sent data may remain unacknowledged. gRPC sets that only on a bare TCP connection.
	ackTimeout = 20 * time.Second
)

// Listener limits the connections of an HTTP server, also to its share of the process's file descriptors. When it is
// full, it closes a connection of the host that has the most.
func Listener(l net.Listener, connections int) net.Listener { return newListener(l, connections) }

// RPCListener limits the pending connections of a gRPC server, as Listener does. A connection is exempt once a handler
// has called Authenticated. source names the origin of a connection; if it is nil, that is the remote host.
func RPCListener(l net.Listener, source func(net.Conn) string) net.Listener {
	bounded := newListener(l, maxPending)
	bounded.rpc = true
	if source != nil {
		bounded.source = source
	}
	return bounded
}

type listener struct {
	net.Listener
	most     int  // the limit on pending connections
	rpc      bool // it serves gRPC, so received bytes count too
	source   func(net.Conn) string
	patience *rate.Limiter // limits how often Accept may pause for pausePoll

	mu       sync.Mutex     // guards the rest, and the connections' fields
	pending  []*accepted    // oldest first
	bytes    int            // the memory of the pending connections
	bySource map[string]int // the same, by source
	byCaller map[string]int // the number of authenticated connections, by caller
}

func newListener(l net.Listener, most int) *listener {
	if files, err := sys.MaxOpenFiles(); err == nil {
		most = int(max(1, min(uint64(most), files/filesPerPending)))
	}
	return &listener{
		Listener: l, most: most, source: func(c net.Conn) string { return Host(c.RemoteAddr().String()) },
		patience: rate.NewLimiter(rate.Every(10*pausePoll), int(acceptWait/pausePoll)),
		bySource: map[string]int{}, byCaller: map[string]int{},
	}
}

// Accept returns the next connection, and closes pending ones if that exceeds the limits.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if tcp, ok := raw.(*net.TCPConn); ok && l.rpc {
		_ = sys.SetUserTimeout(tcp, ackTimeout) // keepalives find a dead peer too, but later
	}
	c := &accepted{Conn: raw, listener: l, source: l.source(raw), done: make(chan struct{})}
	for l.fullOfYoung() && l.patience.Allow() {
		time.Sleep(pausePoll)
	}
	l.mu.Lock()
	c.since = time.Now()
	c.pending.Store(true)
	l.pending = append(l.pending, c)
	l.mu.Unlock()
	c.charge(connectionBytes)
	return c, nil
}

// fullOfYoung reports whether another connection would displace one that may be about to authenticate.
func (l *listener) fullOfYoung() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	full := len(l.pending) >= l.most || l.bytes+connectionBytes > maxPendingBytes
	return full && time.Since(l.victim().since) < youngTime
}

// victim returns the pending connection to close: the oldest one of the sources that hold the most or, if that is
// young, a random one of theirs. Always taking the oldest would let no client finish while a fleet reconnects. Taking
// the newest would let none in during a flood. The caller holds mu.
func (l *listener) victim() *accepted {
	most := slices.Max(slices.Collect(maps.Values(l.bySource)))
	lighter := func(c *accepted) bool { return l.bySource[c.source] < most }
	heaviest := slices.DeleteFunc(slices.Clone(l.pending), lighter)
	if time.Since(heaviest[0].since) >= youngTime {
		return heaviest[0]
	}
	return heaviest[random.N(len(heaviest))]
}

// removePending stops counting a connection as pending, if it still is. The caller holds mu.
func (l *listener) removePending(c *accepted) {
	if c.pending.Swap(false) {
		i := slices.Index(l.pending, c)
		l.pending = slices.Delete(l.pending, i, i+1)
		l.bytes -= c.bytes
		collect.AddCount(l.bySource, c.source, -c.bytes)
	}
}

// accepted is a connection of a listener.
type accepted struct {
	net.Conn
	listener *listener
	source   string
	done     chan struct{} // closed with the connection
	closing  sync.Once
	refusals atomic.Int32 // calls in a row that have failed to authenticate

	pending atomic.Bool // may be read without the lock
	since   time.Time   // when it became pending
	bytes   int         // its share of listener.bytes
	caller  string      // its key in listener.byCaller, once it is authenticated
}

// charge adds n bytes to the memory of a pending connection. It then closes as many pending connections as it takes to
// stay within the limits, which may include this one.
func (c *accepted) charge(n int) {
	l := c.listener
	var victims []*accepted
	l.mu.Lock()
	if c.pending.Load() {
		c.bytes += n
		l.bytes += n
		l.bySource[c.source] += n
	}
	for len(l.pending) > l.most || l.bytes > maxPendingBytes {
		v := l.victim()
		l.removePending(v)
		victims = append(victims, v)
	}
	l.mu.Unlock()
	for _, v := range victims {
		v.Close()
	}
}

func (c *accepted) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.listener.rpc && c.pending.Load() {
		c.charge(n)
	}
	return n, err
}

func (c *accepted) Close() error {
	c.closing.Do(func() {
		l := c.listener
		l.mu.Lock()
		defer l.mu.Unlock()
		l.removePending(c)
		if c.caller != "" {
			collect.AddCount(l.byCaller, c.caller, -1)
		}
		close(c.done)
	})
	return c.Conn.Close()
}

// CloseWrite lets net/http deliver a refusal before it closes a connection with unread data.
func (c *accepted) CloseWrite() error {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		return tcp.CloseWrite()
	}
	return nil
}

// acceptedAddr carries a connection to its calls, to which gRPC passes only addresses.
type acceptedAddr struct {
	net.Addr
	conn *accepted
}

func (c *accepted) RemoteAddr() net.Addr { return acceptedAddr{c.Conn.RemoteAddr(), c} }

// Unwrap returns the connection that a limited listener has accepted, or c if it comes from another listener.
func Unwrap(c net.Conn) net.Conn {
	if a, ok := c.(*accepted); ok {
		return a.Conn
	}
	return c
}

// Closed returns a channel that is closed with a limited listener's connection. It is nil for any other connection.
func Closed(c net.Conn) <-chan struct{} {
	if a, ok := c.(*accepted); ok {
		return a.done
	}
	return nil
}

// connectionOf returns the connection of a call, or nil if its listener is not limited.
func connectionOf(ctx context.Context) *accepted {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	addr := p.Addr
	if metered, ok := addr.(meteredAddr); ok {
		addr = metered.Addr
	}
	a, _ := addr.(acceptedAddr)
	return a.conn
}

// Authenticated exempts the connection of a call from the limits on pending connections, unless the caller already has
// as many as those limits allow. caller is empty if the server limits each caller's connections itself.
func Authenticated(ctx context.Context, caller string) {
	c := connectionOf(ctx)
	if c == nil {
		return
	}
	if c.refusals.Store(0); !c.pending.Load() {
		return
	}
	l := c.listener
	l.mu.Lock()
	defer l.mu.Unlock()
	if !c.pending.Load() || l.byCaller[caller] >= l.most {
		return
	}
	l.removePending(c)
	if caller != "" {
		c.caller = caller
		l.byCaller[caller]++
	}
}

// Refused closes the connection of a call if too many of its calls in a row have failed to authenticate.
func Refused(ctx context.Context) {
	if c := connectionOf(ctx); c != nil && c.refusals.Add(1) > maxRefusals {
		c.Close()
	}
}
