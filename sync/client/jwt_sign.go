package client

import (
	"context"
	"crypto/x509"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

const (
	// credentialsReuse is how long SignJWT reuses a token before it reads it again.
	credentialsReuse = 5 * time.Second
	// spareTime is how long SignJWT uses a connection of its own. Nothing verifies its server again, so it is short.
	spareTime = 15 * time.Second
)

// jwtCalls is what successive calls of SignJWT share.
type jwtCalls struct {
	spare atomic.Pointer[Connection] // open for spareTime after a call that needed its own connection; nil for none

	mu      sync.Mutex  // guards the rest
	headers metadata.MD // the cached credentials; nil if they must be read again
	read    time.Time   // when they were read
}

// SignJWT requests a JWT-SVID. Workloads wait for it, so it reuses the credentials of recent calls and the Sync
// stream's connection. If those fail, it proceeds like any other call.
func (c *Client) SignJWT(ctx context.Context, req *chanceryv1.SignJWTRequest) (*chanceryv1.SignJWTResponse, error) {
	var resp *chanceryv1.SignJWTResponse
	var last attempt
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) (err error) {
		ctx, cancel := t.answer(ctx)
		defer cancel()
		last = t
		if resp, err = chanceryv1.NewJWTIssuanceClient(conn).SignJWT(ctx, req); err != nil {
			return jwtRefusal(err)
		}
		return nil
	}
	if s := c.jwtConnection(); s != nil {
		headers, err := c.recentHeaders(ctx)
		if err != nil {
			return nil, err
		}
		if final, err := c.callOverStream(metadata.NewOutgoingContext(ctx, headers), s, do); final {
			return resp, err
		}
		// The call failed in a way that another connection or fresh credentials may mend, so forget both.
		c.jwt.spare.CompareAndSwap(s, nil)
		c.jwt.mu.Lock()
		c.jwt.headers = nil
		c.jwt.mu.Unlock()
	}
	if err := c.ask(ctx, do); err != nil {
		return nil, err
	}
	c.keepSpare(last)
	return resp, nil
}

// jwtRefusal converts a status with a reason into a Refused, as refusedBy does. It also converts FailedPrecondition and
// InvalidArgument without a reason, because another connection would not change them.
func jwtRefusal(err error) error {
	converted := refusedBy(err)
	if _, ok := errors.AsType[*Refused](converted); ok {
		return converted
	}
	switch st := status.Convert(err); st.Code() {
	case codes.FailedPrecondition, codes.InvalidArgument:
		return &Refused{Code: st.Code(), Message: st.Message()}
	}
	return converted
}

// jwtConnection returns the spare connection or else the Sync stream's, if one is usable, and otherwise nil.
func (c *Client) jwtConnection() *Connection {
	for _, s := range []*Connection{c.jwt.spare.Load(), c.active.Current()} {
		if c.usable(s) {
			return s
		}
	}
	return nil
}

// recentHeaders returns the metadata with the credentials, which must not be modified.
func (c *Client) recentHeaders(ctx context.Context) (metadata.MD, error) {
	c.jwt.mu.Lock()
	defer c.jwt.mu.Unlock()
	if c.jwt.headers == nil || time.Since(c.jwt.read) >= credentialsReuse {
		ctx, _, err := c.withCredentials(metadata.NewOutgoingContext(ctx, metadata.MD{}))
		if err != nil {
			return nil, err
		}
		c.jwt.headers, _ = metadata.FromOutgoingContext(ctx)
		c.jwt.read = time.Now()
	}
	return c.jwt.headers, nil
}

// keepSpare prepares a connection to a server that has just answered, so that the next calls share one handshake.
func (c *Client) keepSpare(t attempt) {
	old := c.jwt.spare.Load()
	if old != nil && old.To == t.to {
		return
	}
	conn, err := c.dial(t.to, c.valid(), new(atomic.Pointer[Untrusted])) // connects on first use
	if err != nil {
		return
	}
	s := &Connection{To: t.to, Only: t.all == 1, Conn: conn}
	if !c.jwt.spare.CompareAndSwap(old, s) {
		conn.Close()
		return
	}
	time.AfterFunc(spareTime, func() {
		c.jwt.spare.CompareAndSwap(s, nil)
		time.AfterFunc(answerTime, func() { conn.Close() }) // after its last call
	})
}

// Revoked reports whether the newest CRLs list a certificate, even if they are withheld from proxies.
func (c *Client) Revoked(leaf *x509.Certificate) bool {
	c.mu.Lock()
	last := c.last
	c.mu.Unlock()
	return last != nil && last.FileCRLs().Check(leaf) != nil
}
