package console

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/admin/client"
)

// redialInterval is how soon the console looks again for replicas that it could not ask.
const redialInterval = 10 * time.Second

// servers keeps the connections to the replicas between pages, because a remote connection is slow to open.
type servers struct {
	address string
	parser  exportParser

	mu     sync.Mutex
	conns  []*client.Conn
	err    error // names the replicas that are not in conns
	dialed time.Time
}

// get returns the connections, and whether this call opened them.
func (s *servers) get(ctx context.Context) (conns []*client.Conn, fresh bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if fresh = len(s.conns) == 0; fresh {
		s.conns, s.err = client.DialAll(ctx, s.address)
		s.dialed = time.Now()
	}
	return s.conns, fresh, s.err
}

// reset makes the next get dial again, if the connections have at least this age. It reports whether they have.
func (s *servers) reset(age time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.dialed) < age {
		return false
	}
	old := s.conns
	s.conns = nil
	time.AfterFunc(pageTimeout, func() { closeAll(old) }) // other pages may still use them
	return true
}

func (s *servers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	closeAll(s.conns)
	s.conns = nil
}

func closeAll(conns []*client.Conn) {
	for _, c := range conns {
		c.Close()
	}
}
