package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/trust"
)

// Timings and limits of Sync.
const (
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = time.Minute
	// unenrolledBackoff makes a machine that is not enrolled ask again within a minute, with jitter.
	unenrolledBackoff = 40 * time.Second
	// outageFailures caps the backoff at 4 s while no server is available. With jitter and a dial that times out, an
	// agent reconnects within 10 s of a server's return.
	outageFailures = 3
	// steady is how long a stream must stay open to reset the backoff.
	steady = 10 * time.Second
	// moveSpread bounds the random delay after a GOAWAY.
	moveSpread = 5 * time.Second
	// firstUpdate is the timeout for a stream's first update, which the server sends at once.
	firstUpdate = 30 * time.Second

	// catchUp is how long a server may take to get the CRLs that another already had.
	catchUp = 30 * time.Second

	// behindTime is the minimum time before leaving a server that has older data than another. One that is cut off from
	// its store would otherwise withhold rotations and revocations until the stream's maximum age.
	behindTime = 2 * time.Minute

	// leaveSpread bounds the random delay before leaving a server that is no longer trusted, which a whole fleet
	// notices at once.
	leaveSpread = time.Minute

	// reportInterval is how often the report is checked for changes.
	reportInterval = 10 * time.Second

	// consumersInterval is the minimum time between two reports that differ only in their consumers.
	consumersInterval = time.Second
	// nodeReportInterval is the minimum time between two reports of a node agent. Each covers all pods, and a server
	// reads five a second.
	nodeReportInterval = 200 * time.Millisecond
	// maxWithin limits the window of a reissue request.
	maxWithin = time.Hour

	// maxUpdate allows one batch each for naming, pods, their names and JWT bundles, and two for extensions.
	maxUpdate  = trust.MaxCRLBytes + trust.MaxSignedBundle + trust.MaxSignedFederation + 6*syncwire.MaxBatch + 1<<20
	maxNames   = 20   // of unknown trust domains, and of former ones
	maxRefusal = 1024 // bytes of a rejection reason
)

// Restore verifies an update that Handler.Applied received in an earlier run, and returns its roots and CRLs. It
// fails if the update is older than the pinned trust state.
func (c *Client) Restore(u *chanceryv1.SyncUpdate) (*trust.Bundle, error) {
	if !c.config.PinnedTrust.Pinned() {
		return nil, errors.New("no bundle key is pinned")
	}
	bundle, err := c.readUpdate(u, time.Now())
	if err != nil {
		return nil, err
	}
	c.config.Closures.Take(u, bundle, true)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = bundle
	return bundle, nil
}

// Sync keeps roots, CRLs and resources up to date until ctx is canceled, reconnecting whenever the stream closes. Roots
// and CRLs that fail any check are rejected together, and the last good ones stay in effect.
func (c *Client) Sync(ctx context.Context, h Handler) error {
	var p pacing
	warnings := rate.NewLimiter(rate.Every(time.Minute), 10)
	for ctx.Err() == nil {
		began := time.Now()
		uncovered := c.uncovered.Next()
		err := c.syncOnce(ctx, h)
		reportEnd(h, err)
		if ctx.Err() != nil {
			return nil
		}
		wait, warning := p.after(err, time.Since(began))
		// An agent whose disk has failed delivers no new SVID without a stream, so it does not wait for its turn.
		if c.journaling.Load() && isOutage(err) {
			wait = min(wait, firstBackoff)
		}
		if warning != "" && warnings.Allow() {
			c.config.Logger.Warn(warning, "server", strings.Join(c.config.Servers, ","), "reason", err.Error(),
				"retry_in", wait.Round(time.Millisecond).String())
		} else {
			c.config.Logger.Debug("Sync stream closed; reconnecting", "reason", err.Error(), "retry_in",
				wait.Round(time.Millisecond).String())
		}
		// An SVID whose issuer has no CRL cuts the wait short. One that arrived during a stream with updates does not,
		// because that stream has brought the CRLs.
		if _, ran := errors.AsType[*streamClosed](err); ran {
			uncovered = c.uncovered.Next()
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case <-uncovered:
		}
	}
	return nil
}

// syncOnce runs one stream with the current credentials. It fails over only before the first update.
func (c *Client) syncOnce(ctx context.Context, h Handler) error {
	return c.ask(ctx, func(call context.Context, conn *grpc.ClientConn, t attempt) error {
		c.forgetOverruled(h)
		began, err := c.newStream(ctx, h).run(call, conn, t)
		if began {
			return &streamClosed{err}
		}
		return err
	})
}

// syncStream is the state of one Sync stream.
type syncStream struct {
	*Client
	handler Handler
	stream  grpc.BidiStreamingClient[chanceryv1.SyncRequest, chanceryv1.SyncUpdate]
	opened  time.Time
	types   []Resource
	known   logs // the checkpoints that this stream's must not fall behind

	state, sent     *chanceryv1.SyncRequest // the next request, and the last one sent or nil
	sentAt          time.Time
	newest          uint64                 // generation of the bundle that was applied last
	unapplied       *chanceryv1.SyncUpdate // the last update, if it was rejected or deferred
	loggedReason    string                 // the reason last logged for it
	reissue         *chanceryv1.Reissue    // of the last update
	older           bool                   // the last update was older than what another server has sent
	staleSince      time.Time              // since when the server has been stale; zero if it is not
	staleTimeout    time.Duration          // how long to stay with a stale server
	leave           func()                 // withdraws the active connection; nil before the first update
	unwatch         func()                 // stops watching the subscriptions of the last request
	verified        *trust.Bundle          // the bundle that the server was last verified against
	federationError string                 // the last error logged for federated bundles
	federationOlder bool                   // that error means only that this server is behind
	distrusted      <-chan time.Time       // closes the stream of a server that is no longer trusted
}

// newStream returns a stream that is not open yet. ctx is that of Sync.
func (c *Client) newStream(ctx context.Context, h Handler) *syncStream {
	staleTimeout := cmp.Or(c.config.behind, behindTime)
	return &syncStream{
		Client: c, handler: h, types: resourceTypes(ctx, &c.config, h), known: c.seen(), opened: time.Now(),
		state: &chanceryv1.SyncRequest{Protocol: syncwire.Protocol}, unwatch: func() {},
		staleTimeout: staleTimeout + random.N(staleTimeout/2), // agents should not all leave at once
	}
}

// servesMany reports whether the stream is that of a node's or a machine's agent.
func (w *syncStream) servesMany() bool {
	_, is := w.handler.(PoolHandler)
	return is
}

// run runs the stream until it closes. began reports whether an update arrived. The server's side is Service.sync, in
// csr/native.go.
func (w *syncStream) run(ctx context.Context, conn *grpc.ClientConn, t attempt) (began bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.stream, err = chanceryv1.NewIssuanceClient(conn).Sync(ctx,
		grpc.MaxCallRecvMsgSize(maxUpdate+trust.MaxFullCRLBytes))
	if err != nil {
		return false, refusedBy(err)
	}
	defer func() {
		w.unwatch()
		for _, r := range w.types {
			r.Disconnected()
		}
	}()
	updates, ended := receive(ctx, w.stream)
	timeout := firstUpdate
	if !t.last {
		timeout = answerTime
	}
	silence := time.NewTimer(timeout)
	defer silence.Stop()
	ticker := time.Tick(reportInterval)
	var reconnect <-chan struct{}
	node, isNode := w.handler.(NodeHandler)
	if isNode {
		reconnect = node.Reconnect()
	}
	for {
		next, err := w.sendRequest()
		if err == nil {
			next.amendment, err = w.sendAmendments()
		}
		if err != nil {
			return began, refusedBy(drain(updates, ended)) // Send's error does not give the reason
		}
		select {
		case u := <-updates:
			if err := checkProtocol(u); err != nil {
				return began, err
			}
			if !began {
				began = true
				silence.Stop()
				w.config.Metrics.connected.Add(1)
				defer w.config.Metrics.connected.Add(-1)
				conn.WaitForStateChange(ctx, connectivity.Connecting) // gRPC lets calls through before it reports Ready
				w.leave = w.active.Join(&Connection{To: t.to, Only: t.all == 1, Conn: conn})
				defer w.leave()
				w.handler.Connected()
				if isNode {
					defer node.Disconnected()
				}
			}
			w.handleUpdate(u)
		case <-next.served:
			w.retry()
		case <-next.consumers:
		case <-next.subscriptions:
		case <-next.amendment:
		case <-next.findings:
		case <-next.wait:
			if w.servesMany() {
				w.retry() // changes of the served SVIDs were not watched meanwhile
			}
		case <-ticker:
			w.retry()
			w.recheckEndorsement()
		case err := <-ended:
			return began, refusedBy(err)
		case <-reconnect:
			return began, status.Error(codes.Unavailable, "the server does not list the pods of this node")
		case <-w.staleTimer():
			return began, errBehind
		case <-w.distrusted:
			return began, errDistrusted
		case <-silence.C:
			return began, fmt.Errorf("%w for %s", errSilent, timeout)
		}
	}
}

// forgetOverruled drops the versions that servers of an overruled key have sent. A thief may have raised them beyond
// any real one.
func (c *Client) forgetOverruled(h Handler) {
	era := c.config.PinnedTrust.currentEra()
	c.mu.Lock()
	ended := c.era != era
	if ended {
		c.era = era
		c.mark = nil
		c.checkpoints = nil
	}
	c.mu.Unlock()
	if !ended {
		return
	}
	for _, r := range c.config.Extensions {
		r.Overruled()
	}
	if machine, ok := h.(MachineHandler); ok {
		machine.Overruled()
	}
}

// highest returns the highest high-water mark from any server, or nil.
func (c *Client) highest() *chanceryv1.DocumentMark {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mark
}

// seeMark keeps a high-water mark if it is the highest so far. The agent presents it to other servers, so that they can
// detect a rolled-back store. Only its version is interpreted here.
func (c *Client) seeMark(m *chanceryv1.DocumentMark) {
	if len(m.GetMac()) > syncwire.MaxMarkMAC {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.GetVersion() > c.mark.GetVersion() {
		c.mark = &chanceryv1.DocumentMark{Version: m.GetVersion(), Mac: m.GetMac(), Tainted: m.GetTainted()}
	}
}

// drain waits for the end of a stream.
func drain(updates <-chan *chanceryv1.SyncUpdate, ended <-chan error) error {
	for {
		select {
		case <-updates:
		case err := <-ended:
			return err
		}
	}
}

// receive reads a stream until it closes or ctx is canceled.
func receive(
	ctx context.Context, stream grpc.BidiStreamingClient[chanceryv1.SyncRequest, chanceryv1.SyncUpdate],
) (<-chan *chanceryv1.SyncUpdate, <-chan error) {
	updates := make(chan *chanceryv1.SyncUpdate)
	ended := make(chan error, 1)
	go func() {
		for {
			u, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				err = errors.New("the server closed the stream")
			}
			if err != nil {
				ended <- err
				return
			}
			select {
			case updates <- u:
			case <-ctx.Done():
				ended <- ctx.Err() // otherwise drain would block forever
				return
			}
		}
	}()
	return updates, ended
}

// reverifyServer verifies the stream's server against the current roots and CRLs. Its key may be compromised by now,
// and an attacker could keep the stream open indefinitely. Expiry of its certificate is ignored.
func (w *syncStream) reverifyServer() {
	p, _ := peer.FromContext(w.stream.Context())
	bundle, err := w.serverBundle()
	if p == nil || err != nil || w.distrusted != nil {
		return
	}
	sameTrust := w.verified != nil && w.verified.SameRoots(bundle) && w.verified.CRLs().Equal(bundle.CRLs())
	if sameTrust {
		return
	}
	w.verified = bundle
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	if err := stillTrusted(info.State.PeerCertificates, bundle); err != nil {
		w.distrust(err)
	}
}

// recheckEndorsement leaves a server that was accepted before an endorsement was required, and that has none.
func (w *syncStream) recheckEndorsement() {
	// Before the first update there is nothing to leave, and a distrusted server is being left already.
	if w.leave == nil || w.distrusted != nil {
		return
	}
	p, ok := peer.FromContext(w.stream.Context())
	if !ok {
		return
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	err := w.config.PinnedTrust.VerifyEndorsement(info.State)
	if _, is := errors.AsType[*unendorsed](err); is {
		w.distrust(err)
	}
}

// distrust stops further calls over the stream's connection, and closes the stream soon.
func (w *syncStream) distrust(why error) {
	w.config.Logger.Info("the server's certificate on this stream is no longer trusted; reconnecting",
		"reason", why.Error())
	w.leave()
	w.distrusted = time.After(random.N(cmp.Or(w.config.behind, leaveSpread)))
}

// staleTimer returns a timer for leaving a stale server, or nil if the server is current.
func (w *syncStream) staleTimer() <-chan time.Time {
	stale := w.older || slices.ContainsFunc(w.types, Resource.Stale)
	if !stale && !w.overtaken() {
		w.staleSince = time.Time{}
		return nil
	}
	if w.staleSince.IsZero() {
		w.staleSince = time.Now()
	}
	return time.After(w.staleTimeout - time.Since(w.staleSince))
}
