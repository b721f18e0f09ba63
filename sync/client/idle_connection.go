package client

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/chancery-project/chancery/trust"
)

// idleTime limits how long an idle connection is kept: slightly longer than the longest retry delay of a renewal.
const idleTime = 90 * time.Second

// idleConnection is kept for the retry when the only server is busy. A new connection for each retry would cost the
// server a TLS handshake, which is more than the certificate. With several servers, the retry goes to another one.
type idleConnection struct {
	to   Address
	svid *trust.Identity // the client certificate; nil for none
	conn *grpc.ClientConn
	era  context.Context // the era in which the server was verified; see PinnedTrust.currentEra
}

// intact reports whether the connection is still the one that carried the last call. gRPC lets calls through before it
// changes the state to Ready, so a connection that has answered may still show Connecting. One that has broken since
// shows Idle, because only a call makes it connect again.
func (k *idleConnection) intact() bool {
	state := k.conn.GetState()
	return state == connectivity.Ready || state == connectivity.Connecting
}

// idleSlot holds at most one idleConnection. The zero value has none. It is safe for concurrent use.
type idleSlot struct {
	mu   sync.Mutex      // guards idle
	idle *idleConnection // nil for none
}

// keep keeps a connection, replacing any other.
func (s *idleSlot) keep(k idleConnection) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.idle != nil {
		s.idle.conn.Close()
	}
	mine := &k
	s.idle = mine
	time.AfterFunc(idleTime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.idle == mine {
			s.idle.conn.Close()
			s.idle = nil
		}
	})
}

// take returns the idle connection if it is intact and has this server and client certificate, or else nil.
func (s *idleSlot) take(to Address, svid *trust.Identity) *grpc.ClientConn {
	s.mu.Lock()
	k := s.idle
	s.idle = nil
	s.mu.Unlock()
	if k == nil {
		return nil
	}
	if k.to != to || k.svid != svid || k.era.Err() != nil || !k.intact() {
		k.conn.Close()
		return nil
	}
	return k.conn
}
