// Package renewal renews an issuer through a parent CA. It decides when renewal is due, whether a response is
// acceptable, and when to retry.
//
// The authority creates the request and imports the result, as for `authority import`, and verifies it against the
// roots given at init, so no response can change trust. A parent's failures are logged and counted, and never affect
// the active issuer.
package renewal

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/text/human"
	"github.com/chancery-project/chancery/trust"
)

// How renewals are spaced.
const (
	// SignTimeout bounds one request to a parent.
	SignTimeout = time.Minute

	firstBackoff = time.Second
	maxBackoff   = 5 * time.Minute
	// emptyBackoff is the longest pause while nothing can be issued.
	emptyBackoff = 15 * time.Second
	// spacing is the minimum time between successful renewals, whatever lifetime the parent grants.
	spacing = 5 * time.Second
	// checkEvery bounds a sleep: timers stop while a machine is suspended, the wall clock does not. And an admin may have
	// imported an issuer meanwhile.
	checkEvery = 10 * time.Second
	// lookEvery is how often a follower checks whether it has become the leader.
	lookEvery = time.Second
	// spread is the width of the window in which renewals fall, as a part of the lifetime. The window closes at half of
	// the lifetime, so that the parent may always be down for the other half.
	spread = 0.1
	// maxAhead is the tolerated clock skew of a parent: an issuer whose NotBefore is further ahead is rejected.
	maxAhead = time.Minute
)

// Parent signs issuers.
type Parent interface {
	// Sign submits a CSR (PKCS#10, DER) and returns the issuing certificate, followed by any intermediates that the
	// parent provides. It returns promptly when ctx is canceled, and may be called again for the same key. The result
	// is limited in size but not validated. Errors contain no secrets.
	Sign(ctx context.Context, csr []byte) ([]*x509.Certificate, error)
}

// Config says what is renewed, and by whom.
type Config struct {
	Name      string // of the kind of parent, for logs and metrics
	Parent    Parent
	Authority *authority.Keeper // opened with Parented
	Domain    trust.Domain
	Asked     time.Duration // requested lifetime; 0 if the parent decides
	// MinLife is the minimum lifetime of a first issuer, though half of Asked is enough. A successor only has to
	// outlive the active issuer, so renewal continues through a parent's last weeks.
	MinLife time.Duration
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Renewer renews an issuer after 40% to 50% of the lifetime that remained when it was received.
type Renewer struct {
	config   Config
	up       *prometheus.GaugeVec
	requests *prometheus.CounterVec

	mu    sync.Mutex // guards all below
	err   error      // of the last try
	known string     // ID of the issuer that the rest is of
	end   time.Time  // of its chain
	draw  float64    // from [0, 1), for when it is renewed
}

// New returns a renewer and registers its metrics.
func New(c Config) *Renewer {
	if c.Asked > 0 {
		c.MinLife = min(c.MinLife, c.Asked/2)
	}
	r := &Renewer{
		config: c,
		up: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "chancery_ca_parent_up",
			Help: "1 if the last request to the parent CA returned an issuer, else 0. " +
				"Absent before the first request.",
		}, []string{"parent"}),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_ca_parent_requests_total",
			Help: "Requests to the parent CA, by outcome: ok, failed (no response, or rejected by the parent), " +
				"refused (the response failed validation).",
		}, []string{"parent", "outcome"}),
	}
	due := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "chancery_ca_parent_renewal_seconds",
		Help:        "Seconds until the next issuer is requested from the parent CA; negative when overdue.",
		ConstLabels: prometheus.Labels{"parent": c.Name},
	}, func() float64 { return time.Until(r.due(time.Now())).Seconds() })
	for _, outcome := range []string{"ok", "failed", "refused"} {
		r.requests.WithLabelValues(c.Name, outcome)
	}
	c.Metrics.MustRegister(r.up, r.requests, due)
	return r
}

// Err returns why the last request gave no issuer; nil if it did, or there was none yet.
func (r *Renewer) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Run renews until ctx is canceled.
func (r *Renewer) Run(ctx context.Context) error {
	retry := backoff.Backoff{Initial: firstBackoff, Max: maxBackoff}
	for ctx.Err() == nil {
		if !r.config.Authority.Drives() { // the leader renews, and this replica's last result is stale
			r.note(nil)
			sleep(ctx, lookEvery)
			continue
		}
		if left := time.Until(r.due(time.Now())); left > 0 {
			sleep(ctx, min(left, checkEvery))
			continue
		}
		err := r.Renew(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			r.config.Logger.Info("issuer signed by the parent", "parent", r.config.Name, "renew_at", r.due(time.Now()).UTC().Truncate(time.Second))
			retry.Reset()
			sleep(ctx, spacing)
			continue
		}
		wait := r.pause(err, retry.Next())
		r.logFailure(err, wait)
		sleep(ctx, wait)
	}
	return nil
}

// due returns when to ask the parent: immediately if there is no usable issuer.
func (r *Renewer) due(now time.Time) time.Time {
	newest := r.newest()
	if newest == nil || newest.Postdated(now) {
		return now
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.known != newest.ID {
		end, err := r.endOf(newest)
		if err != nil {
			return now
		}
		r.known, r.end, r.draw = newest.ID, end, rand.Float64()
	}
	if now.After(r.end) {
		return now
	}
	life := r.end.Sub(newest.Created) // from receipt, not from the backdated NotBefore
	return newest.Created.Add(time.Duration(float64(life) * (0.5 - spread*r.draw)))
}

// newest returns the issuer that came last; nil if there is none. One that was plugged in from files before there was a parent
// does not count.
func (r *Renewer) newest() (newest *authority.Authority) {
	state := r.config.Authority.Document().Domains[r.config.Domain.String()]
	if state == nil {
		return nil
	}
	for i := range state.Authorities {
		a := &state.Authorities[i]
		signs := a.State == authority.StateActive || a.State == authority.StatePrepared
		// A prepared issuer is newer than the active one, whatever the clock showed when either was stored.
		if a.Kind == authority.KindIssuer && signs && a.HasKey() &&
			(newest == nil || a.State == authority.StatePrepared) {
			newest = a
		}
	}
	return newest
}

// endOf returns the earliest expiry in an issuer's chain, root included, or an error if any part has expired.
func (r *Renewer) endOf(a *authority.Authority) (time.Time, error) {
	bundle, err := r.config.Authority.Document().Bundle(r.config.Domain)
	if err != nil {
		return time.Time{}, err
	}
	chain, err := a.Certificates()
	if err != nil {
		return time.Time{}, err
	}
	first, err := firstToEnd(bundle, chain, time.Now())
	if err != nil {
		return time.Time{}, err
	}
	return first.NotAfter, nil
}

// firstToEnd returns the certificate that expires first on a chain's path to its root, both included.
func firstToEnd(b *trust.Bundle, chain []*x509.Certificate, now time.Time) (*x509.Certificate, error) {
	path, err := b.PathTo(chain, now)
	if err != nil {
		return nil, err
	}
	first := path[0]
	for _, c := range path {
		if c.NotAfter.Before(first.NotAfter) {
			first = c
		}
	}
	return first, nil
}

// errUnfit marks responses that failed validation, and errOurs local failures before the parent was contacted.
type (
	errUnfit struct{ error }
	errOurs  struct{ error }
)

func (e errUnfit) Unwrap() error { return e.error }
func (e errOurs) Unwrap() error  { return e.error }

// maxReason bounds what a parent can put into the log and /readyz.
const maxReason = 1000

// Shorten returns a parent's error text, truncated.
func Shorten(err error) string {
	return text.Shorten(err.Error(), maxReason)
}

// Renew asks the parent once. An error changes nothing.
func (r *Renewer) Renew(ctx context.Context) error {
	err := r.renew(ctx)
	if ctx.Err() != nil {
		return err // shutdown is not a failure of the parent
	}
	r.count(err)
	r.note(err)
	return err
}

func (r *Renewer) note(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

func (r *Renewer) count(err error) {
	outcome, up := "ok", 1.0
	if _, ours := errors.AsType[errOurs](err); ours {
		return
	} else if _, unfit := errors.AsType[errUnfit](err); unfit {
		outcome, up = "refused", 0
	} else if err != nil {
		outcome, up = "failed", 0
	}
	r.requests.WithLabelValues(r.config.Name, outcome).Inc()
	r.up.WithLabelValues(r.config.Name).Set(up)
}

func (r *Renewer) renew(ctx context.Context) error {
	a, actor := r.config.Authority, "server, by its parent "+r.config.Name
	der, err := a.RequestByDriver(ctx, actor)
	if err != nil {
		return errOurs{err}
	}
	chain, err := r.sign(ctx, der)
	if err != nil {
		return fmt.Errorf("parent %s: %w", r.config.Name, err)
	}
	if len(chain) == 0 {
		return errUnfit{fmt.Errorf("parent %s: response contains no certificate", r.config.Name)}
	}
	// Clocks differ by seconds, and not every parent backdates.
	if ahead := time.Until(chain[0].NotBefore); ahead > 0 && ahead <= maxAhead {
		sleep(ctx, ahead+time.Second)
	}
	if err := r.worthTaking(chain, time.Now()); err != nil {
		return errUnfit{fmt.Errorf("parent %s: issuing certificate %q: %w", r.config.Name, chain[0].Subject, err)}
	}
	if err := a.ImportByDriver(ctx, actor, chain); errors.Is(err, replica.ErrNotDriver) {
		return errOurs{err}
	} else if err != nil {
		return errUnfit{fmt.Errorf("parent %s: %w", r.config.Name, err)}
	}
	return nil
}

func (r *Renewer) sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, SignTimeout)
	defer cancel()
	return r.config.Parent.Sign(ctx, der)
}

// worthTaking rejects an issuer that would not extend the lifetime. Import reports chains that do not verify.
func (r *Renewer) worthTaking(chain []*x509.Certificate, now time.Time) error {
	bundle, err := r.config.Authority.Document().Bundle(r.config.Domain)
	if err != nil {
		return err
	}
	if doc := r.config.Authority.Document().Clone(); doc.State(bundle.Domain()).RenewRoots(chain, now) {
		if bundle, err = doc.Bundle(bundle.Domain()); err != nil {
			return err
		}
	}
	first, err := firstToEnd(bundle, chain, now)
	if err != nil {
		return nil
	}
	end, left := first.NotAfter.UTC(), first.NotAfter.Sub(now).Truncate(time.Second)
	in, err := r.config.Authority.Issuer()
	switch {
	case err == nil && !end.After(in.NotAfter()):
		return fmt.Errorf(
			"chain expires at %s (%q) and the active issuer's chain at %s: renewal would not extend the lifetime",
			text.Time(end), first.Subject, text.Time(in.NotAfter()))
	case err != nil && left < r.config.MinLife:
		return fmt.Errorf(
			"chain expires in %s (%q); it must be valid for at least %s, the lifetime of the certificates it will "+
				"sign", human.FlagValue(left), first.Subject, human.FlagValue(r.config.MinLife))
	case left < max(r.config.MinLife, r.config.Asked/2):
		r.config.Logger.Warn("parent CA granted a shorter lifetime than requested",
			"parent", r.config.Name, "not_after", end,
			"left", left.String(), "asked", r.config.Asked.String(), "subject", first.Subject.String())
	}
	return nil
}

// pause returns the delay after an error: the backoff, or longer if the parent asks, but at most an eighth of the
// issuer's remaining lifetime, with 20% jitter.
func (r *Renewer) pause(err error, delay time.Duration) time.Duration {
	most := emptyBackoff
	if in, err := r.config.Authority.Issuer(); err == nil {
		most = min(max(time.Until(in.NotAfter())/8, firstBackoff), maxBackoff)
	}
	var asked interface {
		error
		RetryAfter() time.Duration
	}
	if errors.As(err, &asked) {
		delay = max(delay, asked.RetryAfter())
	}
	return backoff.Jitter(min(delay, most), 0.2)
}

func (r *Renewer) logFailure(err error, wait time.Duration) {
	args := []any{"parent", r.config.Name, "reason", Shorten(err), "retry_in", wait.Round(time.Millisecond).String()}
	in, none := r.config.Authority.Issuer()
	if none != nil {
		r.config.Logger.Error("cannot issue certificates: no active issuer, and the parent CA did not provide one",
			args...)
		return
	}
	args = append(args, "not_after", in.NotAfter().UTC(), "left", time.Until(in.NotAfter()).Truncate(time.Second).String())
	level := slog.LevelWarn
	if time.Until(in.NotAfter()) < in.NotAfter().Sub(in.Chain()[0].NotBefore)/4 {
		level = slog.LevelError
	}
	r.config.Logger.Log(context.Background(), level,
		"issuer renewal by the parent CA failed; the current issuer remains active", args...)
}

func sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
