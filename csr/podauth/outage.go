package podauth

import (
	"context"
	"sync"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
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
	if c.pods == nil {
		return 0
	}
	return c.pods.maxOutage
}

// outage returns when the pod watch broke, if it is broken and its last state may still be used. w may be nil.
func (w *podWatch) outage(now time.Time) (began time.Time, ok bool) {
	if w == nil {
		return time.Time{}, false
	}
	lag, listed := w.watch.Lag(now)
	return now.Add(-lag), listed && lag > maxNodeLag && lag < w.maxOutage
}

// usable reports whether the index may answer for the pods that it has.
func (w *podWatch) usable(now time.Time) bool {
	lag, listed := w.watch.Lag(now)
	return listed && lag < w.maxOutage
}

// verify verifies a token. During an outage the kubelet cannot refresh tokens, so one that was valid when the outage
// began is accepted after it expires, but only for a pod in the index. The caller still has to check that pod.
func (c *Cluster) verify(ctx context.Context, tokens *satoken.Verifier, token string,
	now time.Time) (csr.Caller, error) {
	began, outage := c.pods.outage(now)
	if !outage {
		return tokens.Verify(ctx, token, now)
	}
	caller, err := tokens.VerifySince(ctx, token, began, now)
	if err != nil || now.Before(caller.Expiry) {
		return caller, err
	}
	if caller.PodUID == "" {
		return csr.Caller{}, satoken.Expired(caller.Expiry)
	}
	if p, _ := c.pods.named(podName{caller.Namespace, caller.PodName}, caller.PodUID, now); p == nil || p.Node == "" {
		return csr.Caller{}, satoken.Expired(caller.Expiry)
	}
	caller.TokenExpired = true
	caller.Expiry = now.Add(min(expiredLease, began.Add(c.pods.maxOutage).Sub(now)))
	return caller, nil
}

// CutOff reports whether the pod watch has been broken for maxBroken or longer.
func (c *Cluster) CutOff() bool {
	if c.pods == nil {
		return false
	}
	lag, listed := c.pods.watch.Lag(time.Now())
	return listed && lag >= maxBroken
}

// Failures reports a broken pod watch in the time before the replica is cut off. After that, Ready reports it.
func (c *Cluster) Failures() []string {
	if _, broken := c.pods.outage(time.Now()); !broken || c.CutOff() {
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
