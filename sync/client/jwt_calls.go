package client

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"
)

const (
	// credentialsReuse is how long SignJWT reuses a token before it reads it again.
	credentialsReuse = 5 * time.Second
	// spareTime is how long SignJWT uses a connection of its own. Nothing verifies its server again, so it is short.
	spareTime = 15 * time.Second
)

// jwtCalls is what successive calls of SignJWT share: a connection and the credentials.
type jwtCalls struct {
	credentials *credentialSource
	dialer      *dialer

	spare atomic.Pointer[Connection] // open for spareTime after a call that needed its own connection; nil for none

	mu      sync.Mutex  // guards the rest
	headers metadata.MD // the cached credentials; nil if they must be read again
	read    time.Time   // when they were read
}

// recentHeaders returns the metadata with the credentials, which must not be modified.
func (j *jwtCalls) recentHeaders(ctx context.Context) (metadata.MD, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.headers == nil || time.Since(j.read) >= credentialsReuse {
		ctx, _, err := j.credentials.withCredentials(metadata.NewOutgoingContext(ctx, metadata.MD{}))
		if err != nil {
			return nil, err
		}
		j.headers, _ = metadata.FromOutgoingContext(ctx)
		j.read = time.Now()
	}
	return j.headers, nil
}

// keepSpare prepares a connection to a server that has just answered, so that the next calls share one handshake.
func (j *jwtCalls) keepSpare(t attempt) {
	old := j.spare.Load()
	if old != nil && old.To == t.to {
		return
	}
	conn, err := j.dialer.dial(t.to, j.credentials.validSVID(), new(atomic.Pointer[Untrusted])) // connects on first use
	if err != nil {
		return
	}
	s := &Connection{To: t.to, Only: t.all == 1, Conn: conn}
	if !j.spare.CompareAndSwap(old, s) {
		conn.Close()
		return
	}
	time.AfterFunc(spareTime, func() {
		j.spare.CompareAndSwap(s, nil)
		time.AfterFunc(answerTime, func() { conn.Close() }) // after its last call
	})
}

// forget drops the credentials, and a connection if it is the spare one.
func (j *jwtCalls) forget(failed *Connection) {
	j.spare.CompareAndSwap(failed, nil)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.headers = nil
}
