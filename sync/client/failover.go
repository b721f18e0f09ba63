package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/trust"
)

// failover runs each call on one server after another, until one has served or denied it. It is safe for concurrent
// use.
type failover struct {
	config      *Config
	credentials *credentialSource
	dialer      *dialer
	servers     Servers
	idle        idleSlot

	mu         sync.Mutex // guards noneSynced
	noneSynced time.Time  // when a call last found only cut-off replicas
}

// callFunc makes a call on the connection to one server.
type callFunc = func(context.Context, *grpc.ClientConn, attempt) error

// ask runs a call on one server, and fails over if that is unreachable, times out, is not ready or is stopping. Any
// other denial is final, because all servers would give it. A call that timed out may still have been signed; there are
// then two logged certificates for one key, and the first is never used.
func (f *failover) ask(ctx context.Context, do callFunc) error {
	ctx, who, err := f.credentials.withCredentials(ctx)
	if err != nil {
		return err
	}
	return f.askAll(ctx, who.svid, do)
}

// askAll is ask with credentials that were already read.
//
// At first it asks each server to serve the call only if that replica is synced: neither behind another nor cut off
// from the API server. A replica that declines goes to the end of the queue. It is then asked again without that
// condition, so it serves the call if no other does.
func (f *failover) askAll(ctx context.Context, svid *trust.Identity, do callFunc) error {
	all, failed := f.servers.Find(ctx)
	if len(all) == 0 {
		return failed
	}
	servers := len(all)
	prefer := f.prefersSynced()
	// The first attempts carry the condition: one for each server, or several for a single address, which may be a load
	// balancer.
	conditionalAttempts := servers
	if servers == 1 {
		conditionalAttempts = balancerDraws
	}
	for i := 0; i < len(all); i++ {
		a := all[i]
		if i == conditionalAttempts {
			f.foundNoneSynced()
		}
		t := attempt{to: a, last: i == len(all)-1, left: len(all) - i, all: servers}
		onlyIfSynced := prefer && i < conditionalAttempts
		err := f.try(withPreference(ctx, onlyIfSynced), svid, t, do)
		f.servers.Record(a, avoids(err))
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

// try runs a call on one server. If the server's root is unknown, it fetches the signed bundle and tries again.
func (f *failover) try(ctx context.Context, svid *trust.Identity, t attempt, do callFunc) error {
	err := f.tryOnce(ctx, svid, t, do)
	if u, is := errors.AsType[*Untrusted](err); is && f.dialer.recover(ctx, t.to, u.Cause) {
		err = f.tryOnce(ctx, svid, t, do)
	}
	return err
}

// tryOnce runs a call on one connection. It ends the call if the bundle key is overruled meanwhile.
func (f *failover) tryOnce(ctx context.Context, svid *trust.Identity, t attempt, do callFunc) (failure error) {
	era := f.config.PinnedTrust.currentEra()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(era, cancel)()
	defer func() {
		if failure != nil && era.Err() != nil {
			failure = &Untrusted{Err: errOverruled, Cause: errOverruled, File: f.config.RootsAt}
		}
	}()
	var untrusted atomic.Pointer[Untrusted]
	conn := f.idle.take(t.to, svid)
	if conn == nil {
		var err error
		if conn, err = f.dialer.dial(t.to, svid, &untrusted); err != nil {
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
		f.idle.keep(idleConnection{t.to, svid, conn, era})
		return err
	}
	conn.Close()
	return err
}

// usable reports whether there is a connection, and no reason to prefer another server.
func (f *failover) usable(s *Connection) bool { return s != nil && (s.Only || !f.servers.Avoids(s.To)) }

// callOverStream runs a call on the stream's connection. The result is final if another connection would not change
// it. Otherwise the caller proceeds as usual, and a server that failed is tried last.
func (f *failover) callOverStream(ctx context.Context, s *Connection, do callFunc) (final bool, err error) {
	// With several servers, one that hangs delays the call no longer than one that is unreachable.
	limit := connectTime
	if s.Only {
		limit = answerTime
	}
	within, cancel := context.WithTimeout(ctx, attempt{}.share(ctx, limit, 2))
	defer cancel()
	err = do(withPreference(within, f.prefersSynced()), s.Conn, attempt{last: true, left: 1, all: 1})
	r, refused := errors.AsType[*Refused](err)
	switch {
	case err == nil:
		return true, nil
	// A denial is final, except Unauthenticated: a new connection presents the newest SVID, which may work where the
	// token does not.
	case refused && !retryable(err) && r.Code != codes.Unauthenticated:
		f.servers.Record(s.To, avoids(err))
		return true, err
	case retryable(err):
		f.servers.Record(s.To, true)
	}
	f.config.Logger.Debug("renewal over the Sync connection failed; opening a new connection",
		"server", s.To.String(), "reason", err.Error())
	return false, err
}

// prefersSynced reports whether calls should pass over replicas that are behind or cut off from the API server. After a
// call has found no other, the next ones do not look for a while.
func (f *failover) prefersSynced() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.noneSynced) >= avoidTime
}

// foundNoneSynced records that a call found no synced replica, which suspends the preference for avoidTime.
func (f *failover) foundNoneSynced() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.noneSynced = time.Now()
}
