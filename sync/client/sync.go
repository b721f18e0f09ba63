package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/text"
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

	// maxUpdate allows one batch each for naming, policies, the mesh, pods, their names and JWT bundles.
	maxUpdate  = trust.MaxCRLBytes + trust.MaxSignedBundle + trust.MaxSignedFederation + 6*syncwire.MaxBatch + 1<<20
	maxNames   = 20   // of unknown trust domains, and of former ones
	maxRefusal = 1024 // bytes of a rejection reason
)

// SyncConfig holds the callbacks of Sync.
type SyncConfig struct {
	// Served returns the SVIDs that are served now and a channel that is closed when that changes. It does not block.
	Served func() ([]*trust.Identity, <-chan struct{})
	// NotEnforcing describes the consumers that ignore CRLs, in at most 20 lines of 200 bytes. It is polled. Optional.
	NotEnforcing func() []string
	// Apply installs verified roots and CRLs. An error rejects them and is reported to the server. A rejected update is
	// retried periodically, and when the served SVIDs change.
	Apply func(*trust.Bundle) error
	// ReissueSome takes the place of Reissue if only the identities of a share and of some namespaces move. Optional.
	ReissueSome func(issuers [][]byte, within time.Duration, share int, namespaces []string)
	// Consumers returns the state of the agent's consumers, and a channel that is closed when it changes. It must not
	// block. Optional.
	Consumers func() (*chanceryv1.ConsumersState, <-chan struct{})
	// Names returns the federated trust domains whose roots are missing, and the requested names in trust domains that
	// the CA has left or is leaving. It must not block. Optional.
	Names func() (unknown, former []string)
	// Reissue is called, repeatedly, while the SVIDs of these issuers should be replaced within a time. Optional.
	Reissue func(issuers [][]byte, within time.Duration)
	// Connected is called when a stream delivers its first update. Optional.
	Connected func()
	// Disconnected is called when such a stream has closed. Optional.
	Disconnected func()
	// Applied receives each update that Apply accepted, before it is acknowledged. See Client.Restore. Optional.
	Applied func(*chanceryv1.SyncUpdate)
	// Pods makes this a node agent's stream, and receives each list of the node's pods.
	Pods func(*chanceryv1.NodePods)
	// Registrations makes this a machine agent's stream, and receives each list of the machine's registrations.
	Registrations func(*chanceryv1.MachineRegistrations)
	// Refused is called when a server refuses or closes the stream with a reason. Optional.
	Refused func(*Refused)
	// Trust receives the error when a server's certificate or its roots and CRLs fail verification, and nil when an
	// update passes it. Optional.
	Trust func(error)
	// Reconnect closes the stream when it receives a value, so that another server is tried. Optional.
	Reconnect <-chan struct{}
	// Report answers a server's query about a workload; see chanceryv1.AgentQuery. It must not block. Optional.
	Report func(podUID string) []byte
	// Renew is called with a served SVID whose pod has other DNS names by now. It must not block. Optional.
	Renew func(*x509.Certificate)
	// Overruled is called before the first stream after the recovery key or a new pin has replaced the bundle key. The
	// versions that earlier servers sent then count no more. Optional.
	Overruled func()
}

// OnJournaled sets the function that receives each ConsumersState.unrecorded that a server has taken over. It must be
// called before Sync.
func (c *Client) OnJournaled(f func(uint64)) { c.journaled = f }

// Restore verifies an update that SyncConfig.Applied received in an earlier run, and returns its roots and CRLs. It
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
func (c *Client) Sync(ctx context.Context, s SyncConfig) error {
	var p pacing
	warnings := rate.NewLimiter(rate.Every(time.Minute), 10)
	for ctx.Err() == nil {
		began := time.Now()
		uncovered := c.uncovered.Next()
		err := c.syncOnce(ctx, s)
		s.reportRefusal(err)
		if u, is := errors.AsType[*Untrusted](err); is && s.Trust != nil {
			s.Trust(u)
		}
		if ctx.Err() != nil {
			return nil
		}
		wait, warning := p.after(err, time.Since(began))
		if warning != "" && warnings.Allow() {
			c.config.Logger.Warn(warning, "server", strings.Join(c.config.Servers, ","), "reason", err.Error(),
				"retry_in", wait.Round(time.Millisecond).String())
		} else {
			c.config.Logger.Debug("Sync stream closed; reconnecting", "reason", err.Error(), "retry_in",
				wait.Round(time.Millisecond).String())
		}
		if _, ran := errors.AsType[*streamClosed](err); ran { // that stream has brought the CRLs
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
func (c *Client) syncOnce(ctx context.Context, s SyncConfig) error {
	return c.ask(ctx, func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		began, err := c.runStream(ctx, conn, s, t)
		if began {
			return &streamClosed{err}
		}
		return err
	})
}

// syncStream is the state of one Sync stream.
type syncStream struct {
	*Client
	config SyncConfig
	stream grpc.BidiStreamingClient[chanceryv1.SyncRequest, chanceryv1.SyncUpdate]
	opened time.Time
	types  []resourceType
	known  logs // checkpoints seen before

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

// runStream runs one stream until it closes. began reports whether an update arrived. The server's side is
// Service.sync, in csr/native.go.
func (c *Client) runStream(
	ctx context.Context, conn *grpc.ClientConn, s SyncConfig, t attempt,
) (began bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.forgetOverruled(s)
	w := &syncStream{Client: c, config: s, known: c.seen(), opened: time.Now(), state: new(chanceryv1.SyncRequest),
		unwatch: func() {}, staleTimeout: cmp.Or(c.config.behind, behindTime)}
	w.types = resourceTypes(&c.config, &w.config)
	w.staleTimeout += random.N(w.staleTimeout / 2) // agents should not all leave at once
	w.stream, err = chanceryv1.NewIssuanceClient(conn).Sync(metadata.AppendToOutgoingContext(ctx, syncwire.FullCRLsHeader, "1"),
		grpc.MaxCallRecvMsgSize(maxUpdate+trust.MaxFullCRLBytes))
	if err != nil {
		return false, refusedBy(err)
	}
	defer func() {
		w.unwatch()
		for _, r := range w.types {
			r.disconnected()
		}
	}()
	updates, ended := receive(ctx, w.stream)
	timeout := firstUpdate
	if !t.last {
		timeout = answerTime
	}
	silence := time.NewTimer(timeout)
	defer silence.Stop()
	again := time.Tick(reportInterval)
	for {
		next, err := w.sendRequest()
		if err == nil {
			next.topics, err = w.sendInterest()
		}
		if err != nil {
			return began, refusedBy(drain(updates, ended)) // Send's error does not give the reason
		}
		select {
		case u := <-updates:
			if !began {
				began = true
				silence.Stop()
				c.config.Metrics.connected.Inc()
				defer c.config.Metrics.connected.Dec()
				conn.WaitForStateChange(ctx, connectivity.Connecting) // gRPC lets calls through before it reports Ready
				w.leave = c.active.Join(&Connection{To: t.to, Only: t.all == 1, Conn: conn})
				defer w.leave()
				if s.Connected != nil {
					s.Connected()
				}
				if s.Disconnected != nil {
					defer s.Disconnected()
				}
			}
			w.handleUpdate(u)
		case <-next.served:
			w.retry()
		case <-next.consumers:
		case <-next.subscriptions:
		case <-next.topics:
		case <-next.findings:
		case <-next.wait:
			if s.servesMany() {
				w.retry() // changes of the served SVIDs were not watched meanwhile
			}
		case <-again:
			w.retry()
			w.recheckEndorsement()
		case err := <-ended:
			return began, refusedBy(err)
		case <-s.Reconnect:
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
func (c *Client) forgetOverruled(s SyncConfig) {
	era := c.config.PinnedTrust.currentEra()
	c.mu.Lock()
	ended := c.era != era
	if ended {
		c.era = era
		c.mark = nil
		c.checkpoints = nil
	}
	c.mu.Unlock()
	if table, ok := c.config.Policies.(interface{ ForgetRevisions() }); ok && ended {
		table.ForgetRevisions()
	}
	if s.Overruled != nil && ended {
		s.Overruled()
	}
}

// handleUpdate applies an update. One with version 0 has only subscribed resources.
func (w *syncStream) handleUpdate(u *chanceryv1.SyncUpdate) {
	for _, r := range w.types {
		r.receive(u)
	}
	w.journaled(u.GetJournaled())
	if u.GetVersion() == 0 {
		return
	}
	w.active.RequestReissue(u.GetReissue())
	w.seeCheckpoints(u.GetCheckpoints(), w.known)
	w.seeMark(u.GetDocumentMark())
	w.applyTrust(u)
	w.applyFederation(u.GetFederation())
}

// applyFederation applies federated bundles. An error in them does not affect roots and CRLs.
func (w *syncStream) applyFederation(m *chanceryv1.SignedFederation) {
	f := w.Client.config.Federation
	if f == nil || m == nil {
		return
	}
	err := f.Take(m)
	if err == nil {
		w.federationError = ""
		return
	}
	if w.federationError == err.Error() {
		return
	}
	w.federationError = err.Error()
	_, w.federationOlder = errors.AsType[*trust.Older](err)
	if w.federationOlder {
		w.Client.config.Logger.Info("this server has older federated bundles than a previous one",
			"reason", err.Error())
		return
	}
	w.Client.config.Logger.Error("rejected federated bundles from the server; keeping the previous ones",
		"reason", err.Error())
}

// wakeups are the events after which another request may be due.
type wakeups struct {
	served        <-chan struct{}  // the served SVIDs have changed
	consumers     <-chan struct{}  // the state of the consumers has changed
	subscriptions <-chan struct{}  // those of a resource type have changed
	topics        <-chan struct{}  // those of the mesh have changed
	findings      <-chan struct{}  // the agent's own findings have changed
	wait          <-chan time.Time // a request that was held back may be sent
}

// sendRequest sends the agent's state if it has changed. Changes to consumers alone are sent at most once a second, but
// at once when the last consumer has done what a rotation waits for. It returns the events to wait for.
func (w *syncStream) sendRequest() (next wakeups, err error) {
	if w.config.servesMany() {
		if left := nodeReportInterval - time.Since(w.sentAt); left > 0 {
			return wakeups{wait: time.After(left)}, nil
		}
	}
	var served []*trust.Identity
	served, next.served = w.config.Served()
	w.state.Reads = syncwire.Reads
	w.state.Served = servedOf(served)
	w.state.NotEnforcing = w.notices()
	w.state.DocumentMark = w.highest()
	w.state.NearLimits = w.Client.config.Metrics.nearLimits()
	next.findings = w.Client.config.Metrics.addSelfReport(w.state)
	w.state.RecoveryKey = w.Client.config.PinnedTrust.recoveryKey()
	if w.config.Consumers != nil {
		w.state.Consumers, next.consumers = w.config.Consumers()
	}
	w.unwatch()
	next.subscriptions, w.unwatch = subscribe(w.types, w.state)
	if w.config.Names != nil {
		unknown, former := w.config.Names()
		w.state.UnknownAuthorities = unknown[:min(len(unknown), maxNames)]
		w.state.FormerNames = former[:min(len(former), maxNames)]
	}
	if w.sent != nil && proto.Equal(w.sent, w.state) {
		return next, nil
	}
	left := consumersInterval - time.Since(w.sentAt)
	if w.sent != nil && left > 0 && !w.caughtUp() && w.onlyConsumersChanged() {
		switch {
		case !w.lacksRoots(w.sent) && !w.holdsOutgoing(w.sent): // no consumer lags, so no change can be urgent
			next.consumers = nil
		case w.config.servesMany(): // a report for each consumer's acknowledgment would cost too much
			next.consumers = nil
			left = min(left, nodeReportInterval)
		}
		next.wait = time.After(left)
		return next, nil
	}
	if err := w.stream.Send(w.state); err != nil {
		return wakeups{}, err
	}
	w.state.Answers = nil
	w.state.MeshInterest = nil
	w.sent = proto.CloneOf(w.state)
	w.sentAt = time.Now()
	return next, nil
}

// onlyConsumersChanged reports whether the next request equals the last one, apart from Consumers.
func (w *syncStream) onlyConsumersChanged() bool {
	before := w.sent.Consumers
	w.sent.Consumers = w.state.Consumers
	same := proto.Equal(w.sent, w.state)
	w.sent.Consumers = before
	return same
}

// caughtUp reports whether the consumers have stopped lagging in some respect since the last request.
func (w *syncStream) caughtUp() bool {
	gotRoots := w.lacksRoots(w.sent) && !w.lacksRoots(w.state)
	leftOutgoing := w.holdsOutgoing(w.sent) && !w.holdsOutgoing(w.state)
	return gotRoots || leftOutgoing
}

// lacksRoots reports whether a request has a consumer without the newest generation.
func (w *syncStream) lacksRoots(r *chanceryv1.SyncRequest) bool {
	return r.GetConsumers().GetGeneration() < w.newest
}

// holdsOutgoing reports whether a request has a consumer with an SVID that the server wants replaced.
func (w *syncStream) holdsOutgoing(r *chanceryv1.SyncRequest) bool {
	return slices.ContainsFunc(r.GetConsumers().GetHeld(), func(h *chanceryv1.HeldIssuer) bool {
		held := func(id []byte) bool { return bytes.Equal(id, h.GetIssuer()) }
		return slices.ContainsFunc(w.reissue.GetIssuers(), held)
	})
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

// requestReissue forwards the server's reissue request.
func (w *syncStream) requestReissue() {
	r := w.reissue
	if r == nil || len(r.GetIssuers()) > trust.MaxCRLs {
		return
	}
	switch within := min(max(r.GetWithin().AsDuration(), 0), maxWithin); {
	case r.GetPartial() && w.config.ReissueSome != nil:
		w.config.ReissueSome(r.GetIssuers(), within, int(r.GetShare()), r.GetNamespaces())
	case w.config.Reissue != nil:
		w.config.Reissue(r.GetIssuers(), within)
	}
}

// retry repeats the work that depends on the served SVIDs or the time. It applies the last update again if that was
// rejected or deferred, because the cause may be gone.
func (w *syncStream) retry() {
	w.requestReissue() // a new SVID may again be from an old issuer
	for _, r := range w.types {
		r.recheck()
	}
	if w.unapplied != nil {
		w.applyTrust(w.unapplied)
	}
}

// applyTrust applies or rejects the roots and CRLs of an update, and records the result. It defers an outdated update
// instead while the server is probably about to catch up.
func (w *syncStream) applyTrust(u *chanceryv1.SyncUpdate) {
	w.reissue = u.GetReissue()
	w.requestReissue()
	metrics := w.Client.config.Metrics
	logger := w.Client.config.Logger
	bundle, err := w.readUpdate(u, time.Now())
	if _, behind := errors.AsType[*trust.Older](err); !behind && w.config.Trust != nil {
		w.config.Trust(err)
	}
	if err == nil {
		err = w.config.Apply(bundle)
		w.Client.config.Closures.Take(u, bundle, err == nil)
	}
	older, is := errors.AsType[*trust.Older](err)
	w.older = is
	if is && w.mayCatchUp() {
		w.unapplied = u
		if w.loggedReason != older.Error() {
			w.loggedReason = older.Error()
			metrics.updates.WithLabelValues("older").Inc()
			logger.Info("this server has older CRLs or roots than a previous one; waiting for it to catch up",
				"version", u.GetVersion(), "reason", w.loggedReason)
		}
		return
	}
	if err != nil {
		again := w.unapplied == u && w.state.GetRefused() != ""
		w.unapplied = u
		w.state.Refused = text.Clip(err.Error(), maxRefusal)
		if !again || w.loggedReason != err.Error() {
			metrics.updates.WithLabelValues("refused").Inc()
			logger.Error("rejected roots and CRLs from the server; keeping the last good ones",
				"version", u.GetVersion(), "reason", err.Error())
		}
		w.loggedReason = err.Error()
		return
	}
	w.mu.Lock()
	w.last = bundle
	w.mu.Unlock()
	if w.config.Applied != nil {
		w.config.Applied(u)
	}
	w.unapplied = nil
	w.loggedReason = ""
	w.newest = bundle.Generation()
	w.state.Acknowledged = u.GetVersion()
	w.state.Refused = ""
	metrics.updates.WithLabelValues("applied").Inc()
	metrics.lastUpdate.SetToCurrentTime()
	w.reverifyServer()
	logger.Debug("applied roots and CRLs",
		"version", u.GetVersion(), "generation", bundle.Generation(), "crls", len(bundle.CRLs().DER()))
}

// mayCatchUp reports whether an outdated update is to be expected: early in a stream, or soon after the roots that came
// with an SVID have overtaken the stream.
func (w *syncStream) mayCatchUp() bool {
	if w.state.GetAcknowledged() == 0 {
		return time.Since(w.opened) < catchUp
	}
	return w.overtaken() && (w.staleSince.IsZero() || time.Since(w.staleSince) < catchUp)
}

// overtaken reports whether the agent has newer roots than the stream has delivered.
func (w *syncStream) overtaken() bool {
	newest := w.Client.config.PinnedTrust.Bundle()
	return w.newest != 0 && newest != nil && newest.Generation() > w.newest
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
	if w.leave == nil || w.distrusted != nil {
		return
	}
	p, ok := peer.FromContext(w.stream.Context())
	if !ok {
		return
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	err := w.Client.config.PinnedTrust.VerifyEndorsement(info.State)
	if _, is := errors.AsType[*unendorsed](err); is {
		w.distrust(err)
	}
}

// distrust stops further calls over the stream's connection, and closes the stream soon.
func (w *syncStream) distrust(why error) {
	w.Client.config.Logger.Info("the server's certificate on this stream is no longer trusted; reconnecting",
		"reason", why.Error())
	w.leave()
	w.distrusted = time.After(random.N(cmp.Or(w.Client.config.behind, leaveSpread)))
}

// staleTimer returns a timer for leaving a stale server, or nil if the server is current.
func (w *syncStream) staleTimer() <-chan time.Time {
	stale := w.older || slices.ContainsFunc(w.types, resourceType.stale)
	if !stale && !w.overtaken() {
		w.staleSince = time.Time{}
		return nil
	}
	if w.staleSince.IsZero() {
		w.staleSince = time.Now()
	}
	return time.After(w.staleTimeout - time.Since(w.staleSince))
}

// readUpdate verifies an update, by itself and against the last one.
func (c *Client) readUpdate(u *chanceryv1.SyncUpdate, now time.Time) (*trust.Bundle, error) {
	c.mu.Lock()
	last := c.last
	c.mu.Unlock()
	return c.config.PinnedTrust.Update(u, last, now)
}

// servedOf describes the served SVIDs, in a stable order.
func servedOf(ids []*trust.Identity) []*chanceryv1.ServedSvid {
	var out []*chanceryv1.ServedSvid
	for _, id := range ids[:min(len(ids), syncwire.MaxServed)] {
		hash := sha256.Sum256(id.Leaf().Raw)
		out = append(out, &chanceryv1.ServedSvid{
			SpiffeId: id.ID.String(), Serial: id.Leaf().SerialNumber.Bytes(), CertificateHash: hash[:],
			NotAfter: timestamppb.New(id.NotAfter()), Issuer: id.Leaf().AuthorityKeyId, PodHash: podHashOf(id.Leaf()),
		})
	}
	slices.SortStableFunc(out, func(a, b *chanceryv1.ServedSvid) int {
		return cmp.Compare(a.GetSpiffeId(), b.GetSpiffeId())
	})
	return out
}

func (s *SyncConfig) notEnforcing() []string {
	if s.NotEnforcing == nil {
		return nil
	}
	texts := s.NotEnforcing()
	texts = texts[:min(len(texts), maxNotices)]
	for i, t := range texts {
		texts[i] = text.Clip(t, maxNotice)
	}
	return texts
}
