package lifecycle

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/chancery-project/chancery/test/internal/hosts"
)

// callInterval is the pause between the calls on one link. With 20 links, a handshake starts every 50 ms.
const callInterval = time.Second

// requestTimeout is how long a request may stall before it counts as lost.
const requestTimeout = 15 * time.Second

// link is the way from one program to another.
type link struct {
	network  *hosts.Network
	from, to *program

	mu       sync.Mutex // held during a call
	held     net.Conn   // nil while one of the programs restarts
	requests int
	failures []error // since the last step
}

func (l *link) String() string { return l.from.name + " to " + l.to.name }

// dial connects to the port that the first program relays to the second.
func (l *link) dial() (conn net.Conn, err error) {
	err = l.network.Inside(func() error {
		conn, err = net.Dial("tcp", fmt.Sprint(l.from.host.Address, ":", l.from.portFor(l.to)))
		return err
	})
	return conn, err
}

// open returns a new connection on which one request has succeeded.
func (l *link) open() (net.Conn, error) {
	conn, err := l.dial()
	if err != nil {
		return nil, err
	}
	if err := request(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func request(conn net.Conn) error {
	conn.SetDeadline(time.Now().Add(requestTimeout))
	if _, err := io.WriteString(conn, "x"); err != nil {
		return err
	}
	var answer [1]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if answer[0] != 'x' {
		return fmt.Errorf("got the answer %q", answer)
	}
	return nil
}

// resume opens the held connection. From then on, every failure counts.
func (l *link) resume() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held, err = l.open()
	return err
}

// suspend stops the calls until resume.
func (l *link) suspend() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held != nil {
		l.held.Close()
		l.held = nil
	}
}

func (l *link) keepCalling(ctx context.Context, offset time.Duration) {
	defer l.suspend()
	for pause := offset; ; pause = callInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
			l.call()
		}
	}
}

// call makes one request on the held connection, and one on a new one. Neither is retried.
func (l *link) call() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held == nil {
		return
	}
	heldErr := request(l.held)
	l.count("the held connection", heldErr)
	spare, err := l.open()
	l.count("a new connection", err)
	if err != nil {
		return
	}
	if heldErr != nil { // so that later steps are judged on their own
		l.held, spare = spare, l.held
	}
	spare.Close()
}

func (l *link) count(connection string, err error) {
	l.requests++
	if err != nil {
		l.failures = append(l.failures, fmt.Errorf("at %s on %s: %w", time.Now().Format(time.StampMilli), connection, err))
	}
}

// takeFailures makes one more call, so that the shortest step has one, and returns the failures since it last did.
func (l *link) takeFailures() []error {
	l.call()
	l.mu.Lock()
	defer l.mu.Unlock()
	failures := l.failures
	l.failures = nil
	if l.held == nil {
		failures = append(failures, fmt.Errorf("%s was left suspended", l))
	}
	return failures
}
