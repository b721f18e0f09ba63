package evidence

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/limits"
)

// This file keeps a root rotation from finishing while it has locked clients out. A client without an agent normally
// stops counting when its certificate expires. But if it is alive and has not renewed, that expiry is an outage.

const (
	// retryWindow is how long a failed attempt shows that a client is alive. ztunnel retries at least every 3 minutes.
	retryWindow = 5 * time.Minute
	// holdMargin is how far ahead a live client is listed as lagging. It outlasts two missed status records.
	holdMargin = 4 * statusrecord.HeartbeatInterval
	// maxFailures bounds each map of failures, which unauthenticated callers can add to.
	maxFailures = 10_000
)

// failures holds the recent attempts that got no certificate. Its lock is taken last.
type failures struct {
	enabled atomic.Bool // a root rotation is in progress

	mu     sync.Mutex
	byHost map[string]failure
	byName map[uint64]failure // requests for a trust domain that is not issued, by Client.nameKey
}

// failure is one failed attempt. It is stored in snapshots.
type failure struct {
	At        time.Time
	Reason    string
	Recovered map[string]bool `json:",omitempty"` // identities that the host has been issued since
	Client    *Client         `json:",omitempty"` // in byName
}

// WatchPods sets the function that reports whether a client's pod, and a pod of the identity that it asked for, are
// running. Known is false where pods are not watched. The function must not block.
func (l *Ledger) WatchPods(running func(Client) (running, known bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = running
}

// Failed records a failed TLS handshake or a refused request. The caller need not be authenticated: a failure only
// prolongs the wait for clients that were issued a certificate at that address and are due to renew it.
func (l *Ledger) Failed(remote, reason string) {
	recordFailure(l, l.failures.byHost, limits.Host(remote), failure{Reason: shorten(reason, statusrecord.MaxWhy/2)})
}

// RefusedDomain records that a client asked by name for an identity in a trust domain that is not issued now.
func (l *Ledger) RefusedDomain(c Client) {
	recordFailure(l, l.failures.byName, c.nameKey(), failure{Client: &c})
}

// recordFailure stores a failure in one of the two maps, but only during a root rotation. A full map takes no new key.
func recordFailure[K comparable](l *Ledger, all map[K]failure, key K, f failure) {
	if !l.failures.enabled.Load() {
		return
	}
	l.failures.mu.Lock()
	defer l.failures.mu.Unlock()
	if _, known := all[key]; known || len(all) < maxFailures {
		f.At = time.Now()
		all[key] = f
		l.touch()
	}
}

// recovered records that the failures at a client's address no longer concern it.
func (fs *failures) recovered(c *Client) {
	if !fs.enabled.Load() {
		return
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f, ok := fs.byHost[limits.Host(c.Remote)]; ok {
		if f.Recovered == nil {
			f.Recovered = map[string]bool{}
			fs.byHost[limits.Host(c.Remote)] = f
		}
		f.Recovered[c.Identity] = true
	}
}

// reasonFor returns why a client has failed since it was due to renew, or "".
func (fs *failures) reasonFor(e *entry) string {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if f := fs.byHost[limits.Host(e.client.Remote)]; f.At.UnixMilli() >= e.confirmAfter && !f.Recovered[e.client.Identity] {
		return f.Reason
	}
	return ""
}

// expire forgets old failures, and returns the clients that are still being refused a trust domain.
func (fs *failures) expire(now time.Time) (refused []*Client) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	maps.DeleteFunc(fs.byHost, func(_ string, f failure) bool { return now.Sub(f.At) > retryWindow })
	maps.DeleteFunc(fs.byName, func(_ uint64, f failure) bool { return now.Sub(f.At) > retryWindow })
	for _, f := range fs.byName {
		refused = append(refused, f.Client)
	}
	return refused
}

// heldUntil returns until when a live client counts. It moves in steps, so that the status record does not change every
// second.
func (a *target) heldUntil() uint32 {
	return uint32(time.UnixMilli(a.now).Truncate(statusrecord.HeartbeatInterval).Add(holdMargin).Unix())
}

// mustRenew reports whether a client must renew again to reach the goal.
func (a *target) mustRenew(e *entry) bool {
	switch {
	case e.client.pins(a.from): // a renewal would not change its trust domain; see pinned.go
		return false
	case a.generation > 0:
		return e.minGeneration < a.generation
	}
	return slices.Contains(a.leave, e.issued[len(e.issued)-1].issuer)
}

// prolong keeps a live client in the ledger beyond its expiry, also for later phases, and keeps it lagging until it
// reaches the goal. The caller holds mu and the shard.
func (l *Ledger) prolong(e *entry, a *target, v *verdict) {
	if !l.goal.Live || e.client == nil || len(e.issued) == 0 {
		return
	}
	running, known := l.isRunning(e.client)
	failed := l.failures.reasonFor(e)
	// The client is alive if its pod runs or, where pods are not watched, if it has recently failed to renew.
	if !running && (known || failed == "") {
		return
	}
	expiry := v.lastExpiry
	v.lastExpiry = max(v.lastExpiry, a.heldUntil())
	if !a.mustRenew(e) || l.goal.Urgent {
		return
	}
	v.behind = true
	v.until = v.lastExpiry
	switch {
	case failed != "":
		v.needsAction(fmt.Sprintf("it cannot renew (%s); its certificate's expiry is %s", failed,
			formatSeconds(expiry)))
	case int64(expiry)*1000 <= a.now:
		v.needsAction(fmt.Sprintf("its pod is running, but its certificate expired at %s; check that it "+
			"can reach the server and has the current roots (CA_ROOT_CA)", formatSeconds(expiry)))
	}
}

// pins reports whether a client asks for an identity of the trust domain by name.
func (c *Client) pins(domain string) bool {
	return c.Exact && domain != "" && strings.HasPrefix(c.Identity, "spiffe://"+domain+"/")
}

// WatchRoots sets the function that reports whether the roots of a client with FixedRoots can be read from its pod. If
// so, the restarts gate waits for that pod, and the ledger does not. The function must not block.
func (l *Ledger) WatchRoots(shown func(Client) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rootsVisible = shown
}

// isRunning calls the function of WatchPods, if there is one. The caller holds mu.
func (l *Ledger) isRunning(c *Client) (running, known bool) {
	if l.running == nil {
		return false, false
	}
	return l.running(*c)
}
