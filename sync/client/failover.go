package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
)

// Timeouts for failing over. The last server gets all the remaining time.
const (
	// connectTime limits the handshake: a paused server still accepts connections, but never responds.
	connectTime = 3 * time.Second
	// answerTime limits the wait for a response. It exceeds the server's default admission wait.
	answerTime = 8 * time.Second
)

var (
	// errUnconnected: the connection timed out.
	errUnconnected = errors.New("could not connect")
	// errSilent: the server accepted the call but did not respond.
	errSilent = errors.New("no response from the server")
	// errBehind: another server has newer roots, CRLs or policies, and this one does not get them.
	errBehind = errors.New("another server has had newer roots, CRLs or policies for a while")
	// errDistrusted: the server's root was removed, or its certificate was revoked.
	errDistrusted = errors.New("the server's certificate is no longer trusted")
)

// streamClosed wraps the error of a stream that had delivered an update. It prevents an immediate failover.
type streamClosed struct{ error }

// Unwrap returns the stream's error.
func (o *streamClosed) Unwrap() error { return o.error }

// callFunc makes a call on the connection to one server.
type callFunc = func(context.Context, *grpc.ClientConn, attempt) error

// ask runs a call on one server, and fails over if that is unreachable, times out, is not ready or is stopping. Any
// other denial is final, because all servers would give it. A call that timed out may still have been signed; there are
// then two logged certificates for one key, and the first is never used.
func (c *Client) ask(ctx context.Context, do callFunc) error {
	ctx, who, err := c.withCredentials(ctx)
	if err != nil {
		return err
	}
	return c.askAll(ctx, who.own, do)
}

// withCredentials returns the current credentials, and a context with their metadata.
func (c *Client) withCredentials(ctx context.Context) (context.Context, callCredentials, error) {
	who := callCredentials{own: c.valid()}
	var err error
	who.token, err = c.token(ctx, who.own != nil)
	if err != nil {
		return nil, callCredentials{}, err
	}
	if who.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+who.token)
	}
	return c.withMark(c.withCluster(ctx)), who, nil
}

// withCluster adds the configured cluster, if any, to a call's metadata.
func (c *Client) withCluster(ctx context.Context) context.Context {
	if c.config.Cluster == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "clusterid", c.config.Cluster)
}

// askAll is ask with credentials that were already read.
//
// At first it asks each server to serve the call only if that replica is synced: neither behind another nor cut off
// from the API server. A replica that declines goes to the end of the queue. It is then asked again without that
// condition, so it serves the call if no other does.
func (c *Client) askAll(ctx context.Context, own *trust.Identity, do callFunc) error {
	all, failed := c.servers.Find(ctx)
	if len(all) == 0 {
		return failed
	}
	servers := len(all)
	prefer := c.prefersSynced()
	// The first attempts carry the condition: one for each server, or several for a single address, which may be a load
	// balancer.
	conditionalAttempts := servers
	if servers == 1 {
		conditionalAttempts = balancerDraws
	}
	for i := 0; i < len(all); i++ {
		a := all[i]
		if i == conditionalAttempts {
			c.foundNoneSynced()
		}
		t := attempt{to: a, last: i == len(all)-1, left: len(all) - i, all: servers}
		onlyIfSynced := prefer && i < conditionalAttempts
		err := c.try(withPreference(ctx, onlyIfSynced), own, t, do)
		c.servers.Record(a, avoids(err))
		if err == nil || !shouldFailOver(err) {
			return explainExpiry(ctx, err)
		}
		if onlyIfSynced && refusedFor(err, reasonCutOff) && ctx.Err() == nil {
			all = append(all, a)
			continue
		}
		failed = append(failed, Failure{Who: a.String(), Err: err})
		if ctx.Err() != nil {
			break
		}
	}
	return failed
}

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

// try runs a call on one server. If the server's root is unknown, it fetches the signed bundle and tries again.
func (c *Client) try(ctx context.Context, own *trust.Identity, t attempt, do callFunc) error {
	err := c.tryOnce(ctx, own, t, do)
	if u, is := errors.AsType[*Untrusted](err); is && c.recover(ctx, t.to, u.Cause) {
		err = c.tryOnce(ctx, own, t, do)
	}
	return err
}

// tryOnce runs a call on one connection. It ends the call if the bundle key is overruled meanwhile.
func (c *Client) tryOnce(ctx context.Context, own *trust.Identity, t attempt, do callFunc) (failure error) {
	era := c.config.PinnedTrust.currentEra()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(era, cancel)()
	defer func() {
		if failure != nil && era.Err() != nil {
			failure = &Untrusted{Err: errOverruled, Cause: errOverruled, File: c.config.RootsAt}
		}
	}()
	var untrusted atomic.Pointer[Untrusted]
	conn := c.takeIdle(t.to, own)
	if conn == nil {
		var err error
		if conn, err = c.dial(t.to, own, &untrusted); err != nil {
			return err
		}
		if err := connect(ctx, conn, t); err != nil {
			conn.Close()
			return err
		}
	}
	err := do(ctx, conn, t)
	if u := untrusted.Load(); u != nil && err != nil {
		conn.Close()
		return &Untrusted{Err: err, Cause: u.Cause, File: u.File}
	}
	// The only server is busy, so the retry will go to it again. Keep the connection to spare it a handshake.
	if r, ok := errors.AsType[*Refused](err); ok && r.Code == codes.ResourceExhausted && t.last && t.left == t.all {
		c.keepIdle(idleConnection{t.to, own, conn, era})
		return err
	}
	conn.Close()
	return err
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

// shouldFailOver reports whether to try another server at once.
func shouldFailOver(err error) bool {
	_, hadUpdate := errors.AsType[*streamClosed](err)
	return !hadUpdate && retryable(err)
}

// retryable reports whether another server may succeed.
func retryable(err error) bool {
	if r, ok := errors.AsType[*Refused](err); ok {
		return r.Code == codes.Unavailable && r.Reason != reasonMove
	}
	if _, ok := errors.AsType[*trust.Older](err); ok { // the server missed a change of roots
		return true
	}
	if _, ok := errors.AsType[syncwire.TooOld](err); ok { // another replica may be upgraded already
		return true
	}
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, errUnconnected) ||
		errors.Is(err, errSilent) || errors.Is(err, errBehind)
}

// avoids reports whether the server should be tried last for a while.
func avoids(err error) bool {
	if r, ok := errors.AsType[*Refused](err); ok && (r.Code == codes.ResourceExhausted || r.Reason == reasonMove) {
		return true
	}
	return err != nil && (retryable(err) || isGoAway(err))
}

// reasonMove is the status reason of a stream that the server closed normally.
const reasonMove = "MOVE"

// isGoAway reports whether a connection closed after a graceful GOAWAY: the server or a proxy is stopping, or limits
// connection age. gRPC exposes this only in the error text.
func isGoAway(err error) bool {
	return strings.Contains(err.Error(), "received prior goaway: code: NO_ERROR")
}
