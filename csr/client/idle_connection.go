package client

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/chancery-project/chancery/trust"
)

// idleTime bounds how long a connection is kept for the next try: a little longer than keepers wait for one.
const idleTime = 90 * time.Second

// kept is the connection to the only server there is, while that is busy and has asked to come again. A new one would cost the
// server a TLS handshake for each time that it has no room, which is more than what is asked for. Where there are several
// servers, the next try goes to another one.
type idleConnection struct {
	to   Address
	own  *trust.Identity // that the connection shows; nil for none
	conn *grpc.ClientConn
}

// keep keeps a connection, in place of another one.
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

// takeIdle returns the connection that was kept, if it is to that server, shows that SVID and still stands; else nil.
func (c *Client) takeIdle(to Address, own *trust.Identity) *grpc.ClientConn {
	c.mu.Lock()
	k := c.idle
	c.idle = nil
	c.mu.Unlock()
	if k == nil {
		return nil
	}
	if k.to != to || k.own != own || k.conn.GetState() != connectivity.Ready {
		k.conn.Close()
		return nil
	}
	return k.conn
}
