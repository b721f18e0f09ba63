package client

import (
	"context"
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
	own  *trust.Identity // the client certificate; nil for none
	conn *grpc.ClientConn
	era  context.Context // the era in which the server was verified; see PinnedTrust.currentEra
}

// keepIdle keeps a connection, replacing any other.
func (c *Client) keepIdle(k idleConnection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idle != nil {
		c.idle.conn.Close()
	}
	mine := &k
	c.idle = mine
	time.AfterFunc(idleTime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.idle == mine {
			c.idle.conn.Close()
			c.idle = nil
		}
	})
}

// takeIdle returns the idle connection if it is ready and has this server and client certificate, or else nil.
func (c *Client) takeIdle(to Address, own *trust.Identity) *grpc.ClientConn {
	c.mu.Lock()
	k := c.idle
	c.idle = nil
	c.mu.Unlock()
	if k == nil {
		return nil
	}
	if k.to != to || k.own != own || k.era.Err() != nil || k.conn.GetState() != connectivity.Ready {
		k.conn.Close()
		return nil
	}
	return k.conn
}
