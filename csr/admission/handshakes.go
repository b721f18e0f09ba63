package admission

import (
	"container/list"
	"errors"
	"net"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/chancery-project/chancery/internal/limits"
)

// DefaultHandshakeWait is how long a connection waits for its handshake to start. It is less than the agents' connect
// timeout (connectTime in sync/client).
const DefaultHandshakeWait = 2 * time.Second

// errBusy closes a connection that got no slot.
var errBusy = errors.New("too many concurrent TLS handshakes: timed out waiting for a slot")

// HandshakeConfig configures LimitHandshakes.
type HandshakeConfig struct {
	AtOnce  int           // concurrent handshakes; 0 = GOMAXPROCS
	MaxWait time.Duration // for a handshake to start; 0 = DefaultHandshakeWait
	Refused func()        // called for each rejected connection; optional
}

// LimitHandshakes returns credentials that limit concurrent server handshakes. Handshakes in progress take precedence
// over new ones.
//
// A handshake costs more than issuing a certificate. If thousands of agents connect at once, as after an outage, and
// all handshakes run concurrently, each takes as long as all of them: the callers time out, the work is wasted, and
// they retry. So a new connection waits before any work is done for it, and is closed, at almost no cost, while its
// caller still has time to retry or to try another server.
//
// A slot is held only while computing, never while waiting for the peer, so an idle connection blocks no other.
func LimitHandshakes(inner credentials.TransportCredentials, c HandshakeConfig) credentials.TransportCredentials {
	if c.AtOnce <= 0 {
		c.AtOnce = runtime.GOMAXPROCS(0)
	}
	if c.MaxWait <= 0 {
		c.MaxWait = DefaultHandshakeWait
	}
	if c.Refused == nil {
		c.Refused = func() {}
	}
	return &limitedCredentials{inner, &slotQueue{free: c.AtOnce}, c}
}

type limitedCredentials struct {
	credentials.TransportCredentials
	slotQueue *slotQueue
	config    HandshakeConfig
}

// Clone returns credentials that share the limit.
func (b *limitedCredentials) Clone() credentials.TransportCredentials {
	return &limitedCredentials{b.TransportCredentials.Clone(), b.slotQueue, b.config}
}

// ServerHandshake performs a handshake when a slot is free.
func (b *limitedCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c := &conn{Conn: raw, limitedCredentials: b, shaking: true}
	out, info, err := b.TransportCredentials.ServerHandshake(c)
	c.end()
	return out, info, err
}

// conn holds a slot from the end of one read to the start of the next. Its fields belong to the handshake; afterwards
// it is a plain connection.
type conn struct {
	net.Conn
	limitedCredentials *limitedCredentials
	shaking            bool // the handshake has not ended yet
	begun              bool // the handshake has had a slot before, so work has been spent on it
	holds              bool // it has a slot now
}

// Read releases the slot while it blocks, and acquires one when data has arrived.
func (c *conn) Read(p []byte) (int, error) {
	if !c.shaking {
		return c.Conn.Read(p)
	}
	c.leave()
	n, err := c.Conn.Read(p)
	if err != nil {
		return n, err // nothing left to compute
	}
	if !c.limitedCredentials.slotQueue.enter(c.begun, c.limitedCredentials.config.MaxWait, limits.Closed(c.Conn)) {
		c.limitedCredentials.config.Refused()
		return 0, errBusy
	}
	c.begun = true
	c.holds = true
	return n, nil
}

func (c *conn) leave() {
	if c.holds {
		c.holds = false
		c.limitedCredentials.slotQueue.leave()
	}
}

func (c *conn) end() {
	c.leave()
	c.shaking = false
}

// slotQueue is where connections wait for a slot.
type slotQueue struct {
	mu   sync.Mutex // guards all
	free int
	// The connections that wait, each as a chan struct{} that is closed when it gets a slot. Those whose handshake has
	// begun are served before the new ones.
	begun, new list.List
}

// enter waits for a slot, and reports whether it got one. A new connection gives up after maxWait, or when it is
// closed. A handshake that has begun waits without a timeout, so that its work is not wasted. The number of those is
// bounded by the slots and the replies in flight.
func (l *slotQueue) enter(begun bool, maxWait time.Duration, closed <-chan struct{}) bool {
	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return true
	}
	granted := make(chan struct{})
	if begun {
		l.begun.PushBack(granted)
		l.mu.Unlock()
		<-granted
		return true
	}
	element := l.new.PushBack(granted)
	l.mu.Unlock()
	timer := time.NewTimer(maxWait)
	defer timer.Stop()
	select {
	case <-granted:
		return true
	case <-timer.C:
	case <-closed: // the listener has closed it, and no longer accounts for its memory
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-granted: // the slot came just as the wait ended
		return true
	default:
		l.new.Remove(element)
		return false
	}
}

// leave passes a slot on, or frees it.
func (l *slotQueue) leave() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, waiting := range []*list.List{&l.begun, &l.new} {
		if first := waiting.Front(); first != nil {
			close(waiting.Remove(first).(chan struct{}))
			return
		}
	}
	l.free++
}
