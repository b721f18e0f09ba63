package client

import (
	"bytes"
	"crypto/x509"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// maxIssuers limits the issuers in a reissue request.
const maxIssuers = 32

// Connection is the connection of an open Sync stream.
type Connection struct {
	To   Address
	Only bool // there is no other server
	Conn *grpc.ClientConn
}

// ActiveConnection holds the connection of the Sync stream once that has delivered an update. The zero value has none.
// It is safe for concurrent use.
//
// Renewals that the server requests use this connection. The server asks a whole fleet at once, and a TLS handshake for
// each would cost more than the certificates and delay new pods. Other renewals open their own connection, which
// spreads them over the servers and presents the newest SVID.
type ActiveConnection struct {
	mu      sync.Mutex // guards all
	current *Connection
	issuers [][]byte // key IDs from the server's reissue request
}

// Join publishes a stream's connection until leave is called.
func (l *ActiveConnection) Join(c *Connection) (leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = c
	l.issuers = nil
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.current == c {
			l.current = nil
			l.issuers = nil
		}
	}
}

// RequestReissue records the server's reissue request, which may be nil.
func (l *ActiveConnection) RequestReissue(r *chanceryv1.Reissue) {
	all := r.GetIssuers()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.issuers = all[:min(len(all), maxIssuers)]
}

// For returns the connection for renewing an SVID, or nil if there is none or the server did not request the renewal.
func (l *ActiveConnection) For(leaf *x509.Certificate) *Connection {
	l.mu.Lock()
	defer l.mu.Unlock()
	asked := slices.ContainsFunc(l.issuers, func(id []byte) bool { return bytes.Equal(id, leaf.AuthorityKeyId) })
	if l.current == nil || !asked || l.current.Conn.GetState() != connectivity.Ready {
		return nil
	}
	return l.current
}

// Current returns the stream's connection, or nil. Node agents send all their batches over it.
func (l *ActiveConnection) Current() *Connection {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}
