package client

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// Timeouts for failing over. The last server gets all the remaining time.
const (
	// connectTime limits the handshake: a paused server still accepts connections, but never responds.
	connectTime = 3 * time.Second
	// answerTime limits the wait for a response. It exceeds the server's default admission wait.
	answerTime = 8 * time.Second
)

// attempt is the position of a server in a call's failover order.
type attempt struct {
	to   Address
	last bool // no other server remains, so this one gets all the remaining time
	left int  // servers not yet tried, including this one
	all  int  // number of servers
}

// share returns the timeout of a step: the time until ctx's deadline divided by parts, but at most limit.
func (t attempt) share(ctx context.Context, limit time.Duration, parts int) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/time.Duration(parts))
	}
	return limit
}

// answer applies the response timeout, except on the last server.
func (t attempt) answer(ctx context.Context) (context.Context, context.CancelFunc) {
	if t.last {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, t.share(ctx, answerTime, 2))
}

// connect waits for the connection, for a limited time so that other servers can still be tried. It returns an error
// only for a timeout or cancellation. After any other failure, the call itself reports why.
func connect(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
	if t.last {
		return nil
	}
	limit := t.share(ctx, connectTime, t.left)
	within, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn.Connect()
	for {
		state := conn.GetState()
		if state == connectivity.Ready || state == connectivity.TransientFailure {
			return nil
		}
		if !conn.WaitForStateChange(within, state) {
			return cmp.Or(ctx.Err(), fmt.Errorf("%w within %s", errUnconnected, limit.Round(time.Millisecond)))
		}
	}
}
