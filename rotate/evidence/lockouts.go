package evidence

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/limits"
)

const (
	// retryWindow is how long a failed attempt shows that a client is alive. ztunnel retries at least every 3 minutes.
	retryWindow = 5 * time.Minute
	// maxFailures bounds each map of failures, which unauthenticated callers can add to.
	maxFailures = 10_000
)

// Lockouts holds the recent attempts that got no certificate. It keeps a root rotation from finishing while it has
// locked clients out. A client without an agent normally stops counting when its certificate expires. But if it is
// alive and has not renewed, that expiry is an outage.
//
// Its methods are safe for concurrent use. Its lock is taken last.
type Lockouts struct {
	enabled atomic.Bool // a root rotation is in progress
	changes *changeFlags

	mu     sync.Mutex
	byHost map[string]failedAttempt
	byName map[uint64]failedAttempt // requests for a trust domain that is not issued, by Client.nameKey
}

// failedAttempt is one attempt that got no certificate. It is stored in snapshots.
type failedAttempt struct {
	At        time.Time
	Reason    string
	Recovered map[string]bool `json:",omitempty"` // identities that the host has been issued since
	Client    *Client         `json:",omitempty"` // in byName
}

func newLockouts(changes *changeFlags) *Lockouts {
	return &Lockouts{changes: changes, byHost: map[string]failedAttempt{}, byName: map[uint64]failedAttempt{}}
}

// Failed records a failed TLS handshake or a refused request. The caller need not be authenticated: a failure only
// prolongs the wait for clients that were issued a certificate at that address and are due to renew it.
func (l *Lockouts) Failed(remote, reason string) {
	recordFailure(l, l.byHost, limits.Host(remote), failedAttempt{Reason: shorten(reason, statusrecord.MaxWhy/2)})
}

// RefusedDomain records that a client asked by name for an identity in a trust domain that is not issued now.
func (l *Lockouts) RefusedDomain(c Client) {
	recordFailure(l, l.byName, c.nameKey(), failedAttempt{Client: &c})
}

// recordFailure stores a failure in one of the two maps, but only during a root rotation. A full map takes no new key.
func recordFailure[K comparable](l *Lockouts, all map[K]failedAttempt, key K, f failedAttempt) {
	if !l.enabled.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := all[key]; known || len(all) < maxFailures {
		f.At = time.Now()
		all[key] = f
		l.changes.touch()
	}
}

// recovered records that the failures at a client's address no longer concern it.
func (l *Lockouts) recovered(c *Client) {
	if !l.enabled.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if f, ok := l.byHost[limits.Host(c.Remote)]; ok {
		if f.Recovered == nil {
			f.Recovered = map[string]bool{}
			l.byHost[limits.Host(c.Remote)] = f
		}
		f.Recovered[c.Identity] = true
	}
}

// reasonFor returns why a client has failed since it was due to renew, or "".
func (l *Lockouts) reasonFor(c *clientState) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.byHost[limits.Host(c.renewer.Remote)]
	if f.At.UnixMilli() >= c.confirmAfter && !f.Recovered[c.renewer.Identity] {
		return f.Reason
	}
	return ""
}

// expire forgets old failures, and returns the clients that are still being refused a trust domain.
func (l *Lockouts) expire(now time.Time) (refused []*Client) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.byHost, func(_ string, f failedAttempt) bool { return now.Sub(f.At) > retryWindow })
	maps.DeleteFunc(l.byName, func(_ uint64, f failedAttempt) bool { return now.Sub(f.At) > retryWindow })
	for _, f := range l.byName {
		refused = append(refused, f.Client)
	}
	return refused
}

// saved returns the failures for a snapshot.
func (l *Lockouts) saved() (byHost map[string]failedAttempt, byName map[uint64]failedAttempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.byHost), maps.Clone(l.byName)
}

// load adds the failures of a snapshot.
func (l *Lockouts) load(byHost map[string]failedAttempt, byName map[uint64]failedAttempt) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.Copy(l.byHost, byHost)
	maps.Copy(l.byName, byName)
}
