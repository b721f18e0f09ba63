package limits

import (
	"context"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// This file bounds the responses that clients have not yet taken. They have a pool of their own. While that pool is
// exceeded, a caller above its floor gets no more responses. Reading never waits for this pool, because the server must
// read the client's window updates before it can send more.
const (
	// maxUnsent is the size of the pool of unsent responses.
	maxUnsent = 4 << 20
	// frozenTime is how long a connection may take none of its responses while one of its own calls waits. If a call on
	// another connection of its caller waits, the limit is stallTime.
	frozenTime = 30 * time.Second
	// maxBuilding is the number of responses that are built at once, and so may exceed the pool.
	maxBuilding = 4
	// maxWaiting is the most that a waiting response counts for. A larger one, such as a CRL, is not the caller's
	// fault.
	maxWaiting = 512 << 10
)

// sending waits until there is room for a response, and counts it until the connection has written it.
func (c *call) sending(response any) error {
	m, ok := response.(proto.Message)
	if !ok || c.conn == nil || c.method.Broadcast {
		return nil
	}
	n := prefixBytes + proto.Size(m)
	a := &c.account
	count := func() {
		c.conn.update(a, func() {
			a.unsent += n - c.reserved
			c.reserved = 0
		})
	}
	if c.reserved > 0 || !c.conn.mustWait(n) { // Build has already waited for room
		count()
		return nil
	}
	if c.server.config.Calls == 0 { // nothing else limits the calls that wait
		c.conn.update(a, func() { a.waiting = min(n, maxWaiting) })
		defer c.conn.update(a, func() { a.waiting = 0 })
	}
	return c.withRoom(c.ctx, count)
}

// Build calls build once there is room for another response, which the stream must send next. It is for responses that
// each of many streams builds for itself, so that none is held while it waits. build must not block. If ctx ends first,
// the error is a gRPC status.
func Build[M any](ctx context.Context, build func() M) (m M, _ error) {
	c, ok := ctx.Value(callContextKey{}).(*call)
	if !ok || c.conn == nil {
		return build(), nil
	}
	err := c.withRoom(ctx, func() {
		m = build()
		c.reserved = prefixBytes + proto.Size(messageOf(m))
		c.conn.update(&c.account, func() { c.account.unsent += c.reserved })
	})
	return m, err
}

// mustWait reports whether a response of n bytes must wait for room. A small one on a connection that keeps up never
// does, because another connection of the same caller may be the one that does not read.
func (c *conn) mustWait(n int) bool {
	c.mu.Lock()
	light := c.unsent+n < granule
	c.mu.Unlock()
	return !light && c.out.crowded()
}

// withRoom waits until the caller has room for a response, and then calls count, which must add that response to the
// account. Meanwhile it closes the caller's connections that read nothing. Aborting their calls would not help, because
// the status would only queue behind their responses.
func (c *call) withRoom(ctx context.Context, count func()) error {
	select {
	case c.conn.turn <- struct{}{}: // only one call of a connection polls; the others queue here
		defer func() { <-c.conn.turn }()
	case <-ctx.Done():
	}
	try := func() bool {
		c.server.building <- struct{}{}
		defer func() { <-c.server.building }()
		if c.conn.out.crowded() {
			return false
		}
		count()
		return true
	}
	for start := time.Now(); ctx.Err() == nil; {
		if try() {
			return nil
		}
		if time.Since(start) < recheck {
			time.Sleep(pausePoll)
			continue
		}
		c.conn.closeStalled()
		time.Sleep(recheck)
	}
	return status.FromContextError(ctx.Err()).Err()
}

// closeStalled closes the connections that keep a call of c waiting: c itself after frozenTime, or, if c keeps up, its
// caller's other connections after stallTime.
func (c *conn) closeStalled() {
	if c.stalledFor(frozenTime) {
		c.closeUnread()
	} else if !c.stalledFor(pauseTime) {
		for _, o := range c.out.pool.connectionsOf(c.caller.Name) {
			if other := o.(*conn); other.stalledFor(stallTime) {
				other.closeUnread()
			}
		}
	}
}

// stalledFor reports whether the connection has responses, of which its client has taken nothing for a duration.
func (c *conn) stalledFor(d time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unsent >= granule && time.Since(c.progress) >= d
}

// closeUnread closes a connection whose client does not read its responses.
func (c *conn) closeUnread() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		Logger(c.logger, c.caller.Name).Warn("closing a connection that does not read its responses",
			"caller", c.caller.Name, "bytes", c.unsent)
		c.abandon()
	}
}
