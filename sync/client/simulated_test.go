package client_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/test/bufconn"
)

// simulate runs a test in simulated time, with a server whose network is in memory. A test that counts which server
// answers needs this: in real time, a busy machine makes a client pass over a healthy server.
func simulate(t *testing.T, test func(*testing.T, *issuanceServer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newOfflineServer(t)
		w.network = &memoryNetwork{listeners: map[string]*bufconn.Listener{}}
		w.addr, _ = w.serve("127.0.0.1:0")
		test(t, w)
	})
}

type memoryNetwork struct {
	mu        sync.Mutex
	listeners map[string]*bufconn.Listener
}

// listen opens a listener on the real server's network, and returns its address. Port 0 selects a new one.
func (w *issuanceServer) listen(address string) (net.Listener, string) {
	n := w.network
	if n == nil {
		l := must(net.Listen("tcp", address))
		return l, l.Addr().String()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if address == "127.0.0.1:0" {
		address = fmt.Sprint("127.0.0.1:", 1000+len(n.listeners))
	}
	n.listeners[address] = bufconn.Listen(64 << 10)
	return n.listeners[address], address
}

func (n *memoryNetwork) dial(ctx context.Context, address string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[address]
	n.mu.Unlock()
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	return l.DialContext(ctx)
}
