package rotate

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Timing of renewals and retries.
const (
	firstBackoff = 500 * time.Millisecond
	maxBackoff   = time.Minute
	callTimeout  = 15 * time.Second
	// checkEvery bounds a sleep. Timers stop while a machine is suspended, but the wall clock, which each check reads,
	// does not.
	checkEvery = 10 * time.Second
	// An SVID is renewed at a random point between these fractions of its lifetime.
	earliestRenewal, latestRenewal = 0.35, 0.65
	// earliestSyncedRenewal widens the range for an SVID that many agents may have received at the same moment: the
	// first one, or one that was requested early. That keeps the peak renewal rate below twice the average.
	earliestSyncedRenewal = 0.25
	// restDivisor and maxRest give the shortest time between two scheduled renewals: a part of the certificate's
	// validity period, up to a limit. By a clock that is ahead, every new SVID seems about to expire.
	restDivisor, maxRest = 100, 30 * time.Second
	// revokedSpread bounds the random delay before a revoked SVID is replaced, because a revocation can affect many
	// agents at once.
	revokedSpread = 5 * time.Second

	// These divide the SVID's remaining lifetime. The first gives the minimum pause after a server has asked for one.
	// The second gives the maximum pause after any error, but that limit is never below minPause.
	busyDivisor, expiryDivisor = 50, 4
	minPause                   = time.Second
	// replacePause is the longest pause after a transient refusal, while the SVID in use must be replaced.
	replacePause = 2 * time.Second
)

// Issued is the server's response, not yet verified.
type Issued struct {
	Chain  []*x509.Certificate // leaf first, no root
	Bundle *trust.Bundle
}

// RotatorConfig configures a Rotator.
type RotatorConfig struct {
	ID trust.ID
	// Issue requests a certificate for the key. Its context has a deadline. An error with a method RetryAfter()
	// time.Duration postpones the next attempt by that long, but for less if that exceeds a minute or the SVID is close
	// to expiry. An error with a method KeyType() string that names another of KeyTypes is retried at once with such a
	// key, which later renewals use too.
	//
	// The agent passes IdentityManager.issue, in agent/identity.go.
	Issue  func(ctx context.Context, key crypto.Signer) (Issued, error)
	Logger *slog.Logger
	// Observe receives the outcome of each attempt, for metrics. May be nil.
	Observe func(error)
	// KeyType is the type of the first key, unless an SVID is restored. It is one of KeyTypes; the default is P-256.
	KeyType ca.KeyType
}

// Rotator holds an SVID and renews it, each time with a new key. It renews at a random point around half of the
// lifetime, so that agents do not renew in step.
type Rotator struct {
	config RotatorConfig

	revoked   chan struct{}      // signaled when the current SVID is found on a CRL
	uncovered chan struct{}      // signaled when cover is scheduled
	renewSoon chan time.Duration // a pending request from Renew

	retry   chan time.Duration // a pending request from Retry
	failing bool               // the last attempt failed without a RetryAfter; used only by Run
	keyType ca.KeyType         // of the next key; used only by Restore and Run
	synced  bool               // other agents may get the next SVID at the same moment; used only by Run

	mu           sync.Mutex // guards the fields below, which change together
	current      *trust.Identity
	changed      notify.Guarded    // notified when current is replaced
	adopted      *trust.Bundle     // the newest roots, with the last adopted CRLs and generation; nil at first
	refused      *trust.Bundle     // the last update, if Adopt found it unfit for the current SVID
	rootsVersion version           // of adopted's roots, which may be newer than its generation; see bundleFor
	revokedLeaf  *x509.Certificate // the leaf that was last found to be revoked
	replaceLeaf  *x509.Certificate // the leaf that Replace was last called for
	withheld     string            // why the adopted CRLs are not served, or ""
	cover        coverRenewal      // the early renewal of an SVID that the CRLs do not cover
	renewsAt     time.Time         // when the current SVID is due for renewal
}

// NewRotator returns a rotator without an SVID. Run fetches the first.
func NewRotator(c RotatorConfig) *Rotator {
	return &Rotator{
		config: c, revoked: make(chan struct{}, 1), keyType: cmp.Or(c.KeyType, ca.P256),
		renewSoon: make(chan time.Duration, 1), retry: make(chan time.Duration, 1), uncovered: make(chan struct{}, 1),
	}
}

// Renew makes Run renew at a random time within the given duration, unless it would do so sooner anyway. Call it when
// the SVID should be replaced, or when a failed attempt may now succeed because the issuer has changed. If several
// calls are pending, the first applies. It does not block.
func (k *Rotator) Renew(within time.Duration) {
	select {
	case k.renewSoon <- within:
	default:
	}
}

// Replace is Renew for an SVID that must not stay in use, such as one of a compromised issuer. Until it is replaced,
// the rotator pauses for at most two seconds after a transient refusal, whatever the server asks for. Such an error has
// a method Transient that returns true.
func (k *Rotator) Replace(within time.Duration) {
	k.mu.Lock()
	if k.current != nil {
		k.replaceLeaf = k.current.Leaf()
	}
	k.mu.Unlock()
	k.Renew(within)
}

// transient is an error that knows whether the same request may succeed shortly.
type transient interface {
	error
	Transient() bool
}

// limitPause limits the pause after a transient error to between one and two seconds, if Replace was called for the
// current SVID.
func (k *Rotator) limitPause(err error, wait time.Duration) time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	if t, ok := errors.AsType[transient](err); !ok || !t.Transient() || k.current == nil ||
		k.replaceLeaf != k.current.Leaf() {
		return wait
	}
	return min(wait, replacePause-random.N(replacePause/2))
}

// Retry is like Renew, but has no effect unless the last attempt, or the one in progress, fails.
// It does not shorten a delay that a server asked for.
func (k *Rotator) Retry(within time.Duration) {
	select {
	case k.retry <- within:
	default:
	}
}

// Restore serves an SVID from an earlier run if it is unexpired, not revoked and verifies against the bundle. It must
// be called before Run, which then renews the SVID at its usual time.
func (k *Rotator) Restore(got Issued, key crypto.Signer, received time.Time) error {
	id, err := trust.NewIdentity(k.config.ID, got.Chain, key, got.Bundle, time.Now())
	if err != nil {
		return err
	}
	id.ReceivedAt = clock.Earlier(id.ReceivedAt, received)
	if t, err := ca.TypeOf(key.Public()); err == nil {
		k.keyType = t
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.adopted = got.Bundle
	k.rootsVersion = versionOf(got.Bundle)
	k.swap(id, got.Bundle)
	return nil
}

// Current returns the identity, or nil before the first, and a channel that is closed when it changes. It never blocks.
// The identity may be outside its validity period if renewal has failed, which callers must check.
func (k *Rotator) Current() (*trust.Identity, <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.current, k.changed.Next()
}

// Run fetches and renews the SVID until ctx is canceled.
func (k *Rotator) Run(ctx context.Context) error {
	var tries Tries
	k.synced = true
	if restored, _ := k.Current(); restored != nil {
		k.mu.Lock()
		k.schedule(restored)
		k.mu.Unlock()
		k.synced = k.sleep(ctx, 0, restored.Leaf().NotBefore, k.RenewsAt())
	}
	for ctx.Err() == nil {
		k.beginCover()
		next, err := k.renew(ctx)
		if ctx.Err() != nil {
			return nil
		}
		k.failing = false
		if k.config.Observe != nil {
			k.config.Observe(err)
		}
		if err != nil {
			wait := k.limitPause(err, tries.Pause(err, k.remaining()))
			k.failing = !tries.retryAfter
			k.logFailure(err, wait)
			if k.sleep(ctx, wait, time.Time{}, time.Time{}) {
				// conditions have changed, so reset the backoff
				tries = Tries{}
				k.synced = true
			}
			continue
		}
		tries = Tries{}
		at := k.RenewsAt()
		k.config.Logger.Info("identity renewed", "spiffe_id", next.ID.String(), "serial", next.Serial(),
			"not_after", next.NotAfter().UTC(), "renew_at", at.UTC().Truncate(time.Second), "key_type", k.keyType)
		leaf := next.Leaf()
		rest := min(pki.Lifetime(leaf)/restDivisor, maxRest)
		k.synced = k.sleep(ctx, rest, leaf.NotBefore, at)
	}
	return nil
}

// renew requests a certificate for a new key, verifies the whole response, and swaps it in atomically (invariants 6,
// 7).
func (k *Rotator) renew(ctx context.Context) (*trust.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	got, key, err := k.issue(ctx)
	if err != nil {
		return nil, err
	}
	if got.Bundle == nil {
		return nil, errors.New("the response has no bundle")
	}
	next, err := trust.NewIdentity(k.config.ID, got.Chain, key, got.Bundle, time.Now())
	if err != nil {
		return nil, fmt.Errorf("invalid response: %w", pki.BlameClocks(err))
	}
	k.awaitCRL(ctx, next)
	k.mu.Lock()
	defer k.mu.Unlock()
	if b := k.refusedFor(next); b != nil {
		k.take(b)
	}
	b, err := k.bundleFor(next)
	if err != nil {
		return nil, err
	}
	select {
	case <-k.revoked: // the signal was for the previous SVID
	default:
	}
	k.schedule(next)
	return k.swap(next, b), nil
}

// schedule chooses when an SVID is renewed. The caller holds mu.
func (k *Rotator) schedule(id *trust.Identity) {
	k.renewsAt = renewAt(id.ReceivedAt, id.NotAfter(), k.synced, random.Float64())
}

// RenewsAt returns when the current SVID is due for renewal, or zero if Run has scheduled none yet.
func (k *Rotator) RenewsAt() time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.renewsAt
}

// logFailure logs a failed renewal. It is an error if the current SVID is outside its validity period.
func (k *Rotator) logFailure(err error, wait time.Duration) {
	args := []any{
		"spiffe_id", k.config.ID.String(), "reason", err.Error(), "retry_in", wait.Round(time.Millisecond).String(),
	}
	current, _ := k.Current()
	switch {
	case current == nil:
		k.config.Logger.Warn("no identity yet", args...)
	case time.Now().After(current.NotAfter()):
		k.config.Logger.Error("identity expired and cannot be renewed", args...)
	case time.Now().Before(current.Leaf().NotBefore):
		k.config.Logger.Error("identity is not yet valid and cannot be renewed; check the clock", args...)
	default:
		k.config.Logger.Warn("identity not renewed; the old one stays in use",
			append(args, "not_after", current.NotAfter().UTC())...)
	}
}

// renewAt returns when to renew, given a random draw from [0, 1). The lifetime counts from receipt, not from the
// backdated NotBefore (decision D20).
func renewAt(received, notAfter time.Time, synced bool, draw float64) time.Time {
	from := earliestRenewal
	if synced {
		from = earliestSyncedRenewal
	}
	return received.Add(time.Duration(float64(notAfter.Sub(received)) * (from + (latestRenewal-from)*draw)))
}

// remaining returns the SVID's remaining lifetime, or 0 if there is no SVID or it is revoked.
func (k *Rotator) remaining() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current == nil || k.revokedLeaf == k.current.Leaf() {
		return 0
	}
	return time.Until(k.current.NotAfter())
}

// Tries is the backoff state of consecutive failed attempts. The zero value is ready to use.
type Tries struct {
	backoff    time.Duration // after the last failure; 0 before the first
	retryAfter bool          // the last error had a RetryAfter
}

// retryAfterError is the error of a server that says when to retry.
type retryAfterError interface {
	error
	RetryAfter() time.Duration
}

// Pause returns how long to wait after an error, given the SVID's remaining lifetime: the backoff, which doubles, or
// the server's RetryAfter if that is longer. A RetryAfter that follows other errors shows that a server is back, and
// resets the backoff. Otherwise an outage would last a minute longer for the agents that have waited longest.
func (t *Tries) Pause(err error, left time.Duration) time.Duration {
	var p retryAfterError
	retryAfter := errors.As(err, &p) && p.RetryAfter() > 0
	if t.backoff == 0 || (retryAfter && !t.retryAfter) {
		t.backoff = firstBackoff
	} else {
		t.backoff = min(2*t.backoff, maxBackoff)
	}
	t.retryAfter = retryAfter
	return pause(p, t.backoff, left)
}

// pause returns the backoff with 20% jitter. If the server has sent a RetryAfter, it waits at least that long, and
// longer the more lifetime is left, which leaves the server to more urgent clients. Close to expiry it retries sooner
// whatever the server says: after a quarter of the remaining lifetime, but that limit is never below a second.
func pause(busy retryAfterError, backoff, left time.Duration) time.Duration {
	wait := backoff
	if busy != nil && busy.RetryAfter() > 0 {
		// At most a minute, before jitter, because the SVID may not last longer.
		wait = min(max(wait, busy.RetryAfter(), left/busyDivisor), maxBackoff)
		// Spread out the clients that were refused together.
		wait += time.Duration(0.2 * random.Float64() * float64(wait))
	} else {
		wait = time.Duration(float64(wait) * (0.8 + 0.4*random.Float64()))
	}
	if left > 0 {
		wait = min(wait, max(left/expiryDivisor, minPause))
	}
	return wait
}

// sleep waits for the duration least, and then for as long as the wall clock is between from and until. Renew, Retry, a
// revocation or withheld CRLs end it at a random earlier time. It reports whether it ended early, or because the clock
// was set back, either of which can affect many agents at once. Meanwhile it withdraws CRLs that are not current.
func (k *Rotator) sleep(ctx context.Context, least time.Duration, from, until time.Time) (hurried bool) {
	earliestEnd := time.Now().Add(least) // this and hurriedEnd are on the monotonic clock, which does not jump
	var hurriedEnd time.Time
	for {
		now := time.Now()
		remaining := earliestEnd.Sub(now)
		setBack := now.Before(from)
		if now.Before(until) && !setBack {
			remaining = max(remaining, until.Sub(now))
		}
		if hurried {
			remaining = min(remaining, hurriedEnd.Sub(now))
		}
		toCover, uncovered := k.untilCover()
		if uncovered {
			remaining = min(remaining, toCover)
		}
		if remaining <= 0 {
			return hurried || setBack || uncovered
		}
		// within is the window in which an event asks for a renewal. It stays negative if no event does.
		within := time.Duration(-1)
		timer := time.NewTimer(min(remaining, checkEvery))
		select {
		case <-ctx.Done():
			timer.Stop()
			return false
		case <-k.revoked:
			within = revokedSpread
		case <-k.uncovered:
		case within = <-k.renewSoon:
		case d := <-k.retry:
			if k.failing {
				within = d
			}
		case <-timer.C:
		}
		timer.Stop()
		if within >= 0 {
			if at := time.Now().Add(random.N(within + 1)); !hurried || at.Before(hurriedEnd) {
				hurriedEnd = at
				hurried = true
			}
		}
		k.recheckCRLs()
	}
}
