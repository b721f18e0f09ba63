package limits

import (
	"bufio"
	"encoding/binary"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
)

// This file meters a gRPC connection. It watches the HTTP/2 frames in both directions, and keeps an account of the
// bytes that each stream makes the process hold. The sums are leases (see pool.go) on two pools of the server: held for
// the requests, and unsent for the responses. While held is over its size, heavy connections are not read. If that
// lasts, the heaviest one loses calls.

const (
	// readBuffer is small because most connections are idle.
	readBuffer = 1 << 10
	// granule is the unit in which a connection reports its bytes to a pool. A connection below one granule is light,
	// and never takes the pool's lock. Any other is heavy.
	granule = 16 << 10
	// pauseTime is how long a connection over the budget is not read, before the heaviest connection loses calls.
	pauseTime = 2 * time.Second
	pausePoll = 5 * time.Millisecond
)

var errHeavy = status.Error(codes.ResourceExhausted, "the calls of this connection hold too much memory; try again later")

// meteredCredentials meter the connections of other credentials, after their handshake.
type meteredCredentials struct {
	credentials.TransportCredentials
	server *Server
}

func (m meteredCredentials) Clone() credentials.TransportCredentials {
	return meteredCredentials{m.TransportCredentials.Clone(), m.server}
}

// ServerHandshake does the handshake of the wrapped credentials, and returns a metered conn.
func (m meteredCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	secured, info, err := m.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	c := &conn{Conn: secured, buffered: bufio.NewReaderSize(secured, readBuffer), streams: map[uint32]*account{}}
	c.turn = make(chan struct{}, 1)
	c.reads.skip = len(http2.ClientPreface)
	c.caller = callerOf(secured.RemoteAddr(), info)
	c.lease = &lease{owner: owner{c.caller.Name, c}, pool: m.server.held}
	c.out = &lease{owner: c.lease.owner, pool: m.server.unsent}
	c.logger = m.server.config.Logger
	return c, info, nil
}

// conn counts what an HTTP/2 connection makes the process hold, from the frames that pass. Flow control does not bound
// that: gRPC returns the connection's window at once, so each stream buffers a window of its own.
type conn struct {
	net.Conn
	caller        Caller
	lease         *lease        // on Server.held
	out           *lease        // on Server.unsent
	turn          chan struct{} // taken by the one call that polls in withRoom
	logger        *slog.Logger
	buffered      *bufio.Reader // gRPC has none, so it handles each frame before it reads the next
	reads, writes scanner
	opened        uint32 // the stream whose headers were read last

	mu       sync.Mutex          // guards the rest, and the accounts
	streams  map[uint32]*account // by HTTP/2 stream ID
	held     int                 // the sum of the accounts' totals
	unsent   int                 // the sum of their unsent bytes
	progress time.Time           // when the client last took a part of a response, or had none to take
	closed   bool
	shedding []*account // the calls that shed has aborted last
	shedAt   time.Time  // when it did
}

// account counts the bytes that one stream makes the process hold.
type account struct {
	call     *call // nil until its handler has begun
	fixed    int   // the call and its headers
	unread   int   // received but not read; negative while a message with its own lease arrives
	overhead int   // of the buffers of unread frames
	waiting  int   // while the call waits for its request, or for room to respond
	kept     int   // as the handler has reported with Keep
	unsent   int   // of responses that are not written yet; not part of total
	closed   bool
}

// total returns what the stream counts for in conn.held.
func (a *account) total() int {
	if a.closed {
		return 0
	}
	return a.fixed + max(0, a.unread) + a.overhead + a.waiting + a.kept
}

// meteredAddr carries a connection to its calls, to which gRPC passes only addresses.
type meteredAddr struct {
	net.Addr
	conn *conn
}

func (c *conn) RemoteAddr() net.Addr { return meteredAddr{c.Conn.RemoteAddr(), c} }

// update runs a function that changes an account, and applies the difference to the connection's sums and leases. It
// does nothing on a nil conn, which stands for a connection that is not metered.
func (c *conn) update(a *account, change func()) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateLocked(a, change)
}

// updateLocked is update for a caller that holds mu.
func (c *conn) updateLocked(a *account, change func()) {
	held := a.total()
	unsent := a.unsent
	change()
	if a.closed {
		a.unsent = 0
	}
	if c.unsent == 0 && a.unsent > 0 {
		c.progress = time.Now()
	}
	c.add(&c.held, a.total()-held, c.lease)
	c.add(&c.unsent, a.unsent-unsent, c.out)
}

// add adds n to one of the connection's sums. It resizes that sum's lease if the number of whole granules changes.
func (c *conn) add(sum *int, n int, l *lease) {
	granules := *sum / granule
	*sum += n
	if *sum/granule != granules && !c.closed {
		l.resize(*sum / granule * granule)
	}
}

// open starts the account of the stream whose headers were read last.
func (c *conn) open(a *account, fixed int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.streams[c.opened] = a
	c.updateLocked(a, func() { a.fixed = fixed })
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.buffered.Read(p)
	c.reads.scan(p[:n], c.received)
	return n, err
}

func (c *conn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	c.writes.scan(p[:n], c.sent)
	return n, err
}

func (c *conn) Close() error {
	c.mu.Lock()
	c.release()
	c.mu.Unlock()
	return c.Conn.Close()
}

// release gives up the connection's leases for good. The caller holds mu.
func (c *conn) release() {
	c.closed = true
	c.lease.resize(0)
	c.out.resize(0)
}

// abandon releases the leases, and closes the connection in the background. The caller holds mu.
func (c *conn) abandon() {
	c.release()
	go c.Close() // TLS may wait to send an alert
}

// received accounts for a frame from the client. It then blocks the reader while the connection is over the budget.
func (c *conn) received(f frame) {
	if f.kind == http2.FrameHeaders {
		c.opened = f.stream
	}
	c.mu.Lock()
	switch a := c.streams[f.stream]; {
	case a == nil:
	case f.kind == http2.FrameRSTStream:
		c.closeStream(f.stream, a)
	case f.kind == http2.FrameData && f.length > 0:
		c.updateLocked(a, func() {
			a.unread += f.length
			a.overhead += bufferOverhead(f.length)
		})
	}
	c.mu.Unlock()
	if f.kind == http2.FrameData || f.kind == http2.FrameHeaders {
		c.awaitRoom()
	}
}

// heavy reports whether the connection is open and holds at least one granule.
func (c *conn) heavy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.held >= granule && !c.closed
}

// awaitRoom blocks while this connection is heavy and the budget is exceeded. That pause is enough for a burst. If it
// lasts for pauseTime, the heaviest connection, which may be another one, loses calls.
func (c *conn) awaitRoom() {
	for start := time.Now(); c.heavy() && c.lease.crowded(); time.Sleep(pausePoll) {
		if time.Since(start) < pauseTime {
			continue
		}
		if heaviest, ok := c.lease.pool.heaviestOwner().(*conn); ok {
			heaviest.shed()
		}
	}
}

// shed aborts the connection's heaviest calls, until they add up to half of its bytes. If the client does not take
// their status within pauseTime, the next call of shed closes the connection.
func (c *conn) shed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.ContainsFunc(c.shedding, func(a *account) bool { return !a.closed }) {
		if time.Since(c.shedAt) >= pauseTime && !c.closed {
			c.abandon()
		}
		return
	}
	c.shedding = nil
	c.shedAt = time.Now()
	rest := c.held / 2
	for _, a := range slices.SortedFunc(maps.Values(c.streams), func(a, b *account) int { return b.total() - a.total() }) {
		if rest <= 0 {
			break
		}
		rest -= a.total()
		c.shedding = append(c.shedding, a)
		if a.call != nil {
			go a.call.abort(errHeavy) // abort takes gRPC's locks, so it must not run under mu
		}
	}
	Logger(c.logger, c.caller.Name).Warn("ending calls that hold too much memory", "caller", c.caller.Name,
		"calls", len(c.shedding), "bytes", c.held)
}

// sent accounts for a frame that was written to the client.
func (c *conn) sent(f frame) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch a := c.streams[f.stream]; {
	case a == nil:
	case f.kind == http2.FrameRSTStream || (f.kind == http2.FrameHeaders && f.flags.Has(http2.FlagHeadersEndStream)):
		c.closeStream(f.stream, a)
	case f.kind == http2.FrameData && a.unsent > 0:
		c.progress = time.Now()
		c.updateLocked(a, func() { a.unsent = max(0, a.unsent-f.length) })
	}
}

func (c *conn) closeStream(id uint32, a *account) {
	delete(c.streams, id)
	c.updateLocked(a, func() { a.closed = true })
}

// bufferOverhead returns what gRPC's buffer for a DATA frame takes beyond its content.
func bufferOverhead(length int) int {
	switch {
	case length <= 1<<10:
		return 64
	case length <= 4<<10:
		return 4<<10 - length
	}
	return max(0, 16<<10-length)
}

// frame is the header of an HTTP/2 frame (RFC 9113, section 4.1).
type frame struct {
	length int
	kind   http2.FrameType
	flags  http2.Flags
	stream uint32
}

// scanner finds the frame headers in one direction of a connection.
type scanner struct {
	header [9]byte
	filled int // bytes of header
	skip   int // bytes until the next header
}

// scan consumes the next bytes of the connection, and calls found for each frame header that they complete.
func (s *scanner) scan(p []byte, found func(frame)) {
	for {
		skipped := min(s.skip, len(p))
		s.skip -= skipped
		n := copy(s.header[s.filled:], p[skipped:])
		s.filled += n
		if s.filled < len(s.header) {
			return
		}
		h := &s.header
		p = p[skipped+n:]
		s.filled = 0
		s.skip = int(binary.BigEndian.Uint32(h[:]) >> 8) // the length has 24 bits
		found(frame{s.skip, http2.FrameType(h[3]), http2.Flags(h[4]), binary.BigEndian.Uint32(h[5:]) &^ (1 << 31)})
	}
}

// Host returns the caller of a TCP connection: its IPv4 address, or the whole IPv6 address. Pods of one node share an
// IPv6 prefix, so a prefix would join unrelated callers.
func Host(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}
