package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/trust"
)

// syncStream is the state of one Sync stream.
type syncStream struct {
	// What outlasts the stream; see Client.
	config     *Config
	witness    *Witness
	bundles    *bundleCache
	active     *ActiveConnection
	journaling *atomic.Bool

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

// reverifyServer verifies the stream's server against the current roots and CRLs. Its key may be compromised by now,
// and an attacker could keep the stream open indefinitely. Expiry of its certificate is ignored.
func (w *syncStream) reverifyServer() {
	p, _ := peer.FromContext(w.stream.Context())
	bundle, err := w.bundles.serverBundle()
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
