package podauth

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file decides what a replica may do while its pod watch is broken. After maxNodeLag (5 s) an outage begins, in
// which the pods that the watch last saw are still served. After maxBroken (60 s) the replica is cut off, and agents
// prefer other replicas. After maxOutage the watch's last state is no longer used.

const (
	// DefaultMaxOutage is how long known pods are served after the pod watch broke.
	DefaultMaxOutage = 24 * time.Hour
	// MinMaxOutage is the lower bound of Config.MaxOutage. A watch that is broken for less still counts as synced.
	MinMaxOutage = maxBroken
	// expiredLease is how long an expired token is treated as valid once it has been accepted, which bounds the streams
	// that it opens.
	expiredLease = 5 * time.Minute
)

var _ csr.OutageCluster = (*Cluster)(nil)

// MaxOutage returns how long known pods are served after the pod watch broke. It is zero without that watch.
func (c *Cluster) MaxOutage() time.Duration {
	if c.Index == nil {
		return 0
	}
	return c.Index.maxOutage
}

// CutOff reports whether the pod watch has been broken for maxBroken or longer.
func (c *Cluster) CutOff() bool {
	if c.Index == nil {
		return false
	}
	lag, listed := c.Index.watch.Lag(time.Now())
	return listed && lag >= maxBroken
}

// Failures reports a broken pod watch in the time before the replica is cut off. After that, Ready reports it.
func (c *Cluster) Failures() []string {
	if c.Index == nil {
		return nil
	}
	if _, broken := c.Index.outage(time.Now()); !broken || c.CutOff() {
		return nil
	}
	return []string{"cluster " + c.name + ": the pod watch is broken"}
}

// UntilCutOff returns a context that is canceled when the replica is next cut off.
func (c *Cluster) UntilCutOff() context.Context { return c.connected.context() }

// announceOutages cancels the contexts of UntilCutOff each time the replica is cut off, until ctx is canceled.
func (c *Cluster) announceOutages(ctx context.Context) {
	wasCutOff := false
	for range clock.Ticks(ctx, maxNodeLag) {
		isCutOff := c.CutOff()
		if isCutOff && !wasCutOff {
			c.connected.end()
		}
		wasCutOff = isCutOff
	}
}

// period is a context that is replaced whenever it ends. The zero value is ready for use.
type period struct {
	mu     sync.Mutex
	ctx    context.Context
	cancel context.CancelFunc
}

func (p *period) context() context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx == nil {
		p.ctx, p.cancel = context.WithCancel(context.Background())
	}
	return p.ctx
}

func (p *period) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx != nil {
		p.cancel()
		p.ctx = nil
	}
}
