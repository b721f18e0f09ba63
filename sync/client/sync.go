package client

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc"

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
	bundle, err := c.bundles.verifyUpdate(u, time.Now())
	if err != nil {
		return nil, err
	}
	if tracker := c.config.Closures; tracker != nil {
		tracker.Take(u, bundle, true)
	}
	c.bundles.set(bundle)
	return bundle, nil
}

// Sync keeps roots, CRLs and resources up to date until ctx is canceled, reconnecting whenever the stream closes. Roots
// and CRLs that fail any check are rejected together, and the last good ones stay in effect.
func (c *Client) Sync(ctx context.Context, h Handler) error {
	var p pacing
	warnings := rate.NewLimiter(rate.Every(time.Minute), 10)
	for ctx.Err() == nil {
		began := time.Now()
		uncovered := c.bundles.uncovered.Next()
		err := c.syncOnce(ctx, h)
		reportEnd(h, err)
		refusal, _ := errors.AsType[*Refused](err)
		c.config.Metrics.refusal.Store(refusal)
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
			uncovered = c.bundles.uncovered.Next()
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
	return c.failover.ask(ctx, func(call context.Context, conn *grpc.ClientConn, t attempt) error {
		c.forgetOverruled(h)
		began, err := c.newStream(ctx, h).run(call, conn, t)
		if began {
			return &streamClosed{err}
		}
		return err
	})
}

// newStream returns a stream that is not open yet. ctx is that of Sync.
func (c *Client) newStream(ctx context.Context, h Handler) *syncStream {
	staleTimeout := cmp.Or(c.config.behind, behindTime)
	return &syncStream{
		config: c.config, witness: c.Witness, bundles: c.bundles, active: c.active, journaling: c.journaling,
		handler: h, types: resourceTypes(ctx, c.config, h), known: c.Witness.seen(), opened: time.Now(),
		state: &chanceryv1.SyncRequest{Protocol: syncwire.Protocol}, unwatch: func() {},
		staleTimeout: staleTimeout + random.N(staleTimeout/2), // agents should not all leave at once
	}
}

// forgetOverruled drops the versions that servers of an overruled key have sent. A thief may have raised them beyond
// any real one.
func (c *Client) forgetOverruled(h Handler) {
	if !c.Witness.enterEra(c.config.PinnedTrust.currentEra()) {
		return
	}
	for _, r := range c.config.Extensions {
		r.Overruled()
	}
	if machine, ok := h.(MachineHandler); ok {
		machine.Overruled()
	}
}
