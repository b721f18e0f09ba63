package renewal

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/random"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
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
	// leaderCheckEvery is how often a follower checks whether it has become the leader.
	leaderCheckEvery = time.Second
	// spread is the width of the window in which renewals fall, as a part of the lifetime. The window closes at half of
	// the lifetime, so that the parent may always be down for the other half.
	spread = 0.1
	// unusedPart is the part of its lifetime after which a rotation's successor is replaced before it has signed.
	unusedPart   = 0.75
	maxSchedules = 16
	// Once a root has used agingPart of its lifetime, Config.Early renews after earlyPart of the issuer's. cert-manager
	// replaces a root after two thirds by default.
	agingPart, earlyPart = 0.6, 1.0 / 7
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

// rootChooser is a Parent that signs under either root of a rotation.
type rootChooser interface {
	Under(rootID string) Parent
}

// connectedParent is a Parent to which the leader keeps a stream, so that its loss shows long before a renewal.
type connectedParent interface {
	Connected() bool
}

// Config says what is renewed, and by whom.
type Config struct {
	Name      string // of the kind of parent, for logs and metrics
	Parent    Parent
	Authority *authority.Manager // opened with Parented
	Domain    trust.Domain
	Requested time.Duration // requested lifetime; 0 if the parent decides
	// MinLifetime is the minimum lifetime of a first issuer, though half of Requested is enough. A successor only has to
	// outlive the active issuer, so renewal continues through a parent's last weeks.
	MinLifetime time.Duration
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
	// Previous is asked for the roots that Parent does not sign under, such as the old root of a rotation; may be nil.
	Previous     Parent
	PreviousName string
	// Early is for a parent that replaces an aging root by itself, and then no longer signs under it. The issuer is
	// renewed often during that time, so that it has most of its lifetime left when an admin must accept the new root.
	Early bool
}

// Renewer renews an issuer after 40% to 50% of the lifetime that remained when it was received.
type Renewer struct {
	config   Config
	up       *prometheus.GaugeVec
	requests *prometheus.CounterVec

	mu         sync.Mutex          // guards all below
	err        error               // of the last try
	schedules  map[string]schedule // by issuer ID
	offer      Offer
	asked      time.Time // when offer was last updated
	unanswered []unanswered
}

// schedule determines when an issuer is renewed.
type schedule struct {
	expiry time.Time // of its chain
	draw   float64   // random in [0, 1); places the renewal within the window of spread
}

// New returns a renewer and registers its metrics.
func New(c Config) *Renewer {
	if c.Requested > 0 {
		c.MinLifetime = min(c.MinLifetime, c.Requested/2)
	}
	r := &Renewer{
		config: c,
		up: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "chancery_ca_parent_up",
			Help: "0 if a renewal by the parent CA is failing, or the stream to a followed parent is down, else 1. " +
				"Present on the leader, once it has contacted the parent.",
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

// state returns this CA's state in the newest document.
func (r *Renewer) state() *document.DomainState {
	return r.config.Authority.Document().Of(r.config.Domain)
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
		r.abandonDiscarded(ctx)
		r.probeIfDue(ctx)
		if !r.config.Authority.IsLeader() { // the leader renews, and this replica's last result is stale
			r.record(nil)
			r.up.Reset()
			clock.Sleep(ctx, leaderCheckEvery)
			continue
		}
		roots := r.rootIDs()
		if left := time.Until(r.due(time.Now())); left > 0 {
			r.observeIdle()
			r.rest(ctx, min(left, checkEvery), roots)
			continue
		}
		err := r.Renew(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			r.config.Logger.Info("issuer signed by the parent", "parent", r.config.Name, "renew_at", r.due(time.Now()).UTC().Truncate(time.Second))
			retry.Reset()
			clock.Sleep(ctx, spacing)
			continue
		}
		wait := r.pause(err, retry.Next())
		r.logFailure(err, wait)
		if r.rest(ctx, wait, roots) {
			retry.Reset()
		}
	}
	return nil
}

// observeIdle updates the gauge while no renewal is due. An earlier failure no longer matters then.
func (r *Renewer) observeIdle() {
	c := r.config
	if c.PreviousName != c.Name {
		r.up.DeleteLabelValues(c.PreviousName)
	}
	if p, ok := c.Parent.(connectedParent); ok {
		r.up.WithLabelValues(c.Name).Set(process.Truth(p.Connected()))
	} else if r.Err() != nil {
		r.up.DeleteLabelValues(c.Name)
	}
}

// rootIDs returns a text for each root that needs issuers. It has the root's ID, and the facts that can make a renewal
// due at once, so that rest notices when they change.
func (r *Renewer) rootIDs() (ids []string) {
	for _, root := range r.config.Authority.Sources.ExternalRoots() {
		ids = append(ids, fmt.Sprint(pki.ID(root.Certificate), root.Issuer == nil, r.followed(root).Signer, r.unfit(root, time.Now())))
	}
	return ids
}

// wanted returns the roots for which a parent is asked. It omits a rotation's new root if an admin has made the request
// for it, and the parent was last seen to sign under another root.
func (r *Renewer) wanted() []authority.ExternalRoot {
	next := r.state().RequestedNext
	return slices.DeleteFunc(r.config.Authority.Sources.ExternalRoots(), func(root authority.ExternalRoot) bool {
		offer := r.Offer()
		return root.Successor && next != nil && next.ByAdmin && offer.Chain != nil && !offer.Under(root.Certificate)
	})
}

// rest sleeps for d, or until a rotation changes the roots that need issuers, which it reports.
func (r *Renewer) rest(ctx context.Context, d time.Duration, roots []string) (changed bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		next := r.config.Authority.NextDocument()
		if !slices.Equal(roots, r.rootIDs()) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return false
		case <-next:
		}
	}
}

// due returns when to ask a parent. If no root needs one, that is a lifetime ahead.
func (r *Renewer) due(now time.Time) time.Time {
	first := now.Add(ca.DefaultIssuerTTL)
	for i, root := range r.wanted() {
		if at := r.dueUnder(root, now); i == 0 || at.Before(first) {
			first = at
		}
	}
	return first
}

// dueUnder returns when to ask for the next issuer under a root: immediately if there is no usable one.
func (r *Renewer) dueUnder(root authority.ExternalRoot, now time.Time) time.Time {
	if at, decides := r.dueInFleet(root, now); decides {
		return at
	}
	newest := root.Issuer
	if newest == nil || newest.Postdated(now) {
		return now
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s, known := r.schedules[newest.ID]
	if !known {
		end, err := r.expiryOf(newest)
		if err != nil {
			return now
		}
		s = schedule{end, random.Float64()}
		if r.schedules == nil || len(r.schedules) >= maxSchedules {
			r.schedules = map[string]schedule{}
		}
		r.schedules[newest.ID] = s
	}
	if now.After(s.expiry) {
		return now
	}
	part := 0.5 - spread*s.draw
	aging := now.Sub(root.Certificate.NotBefore).Seconds() > agingPart*pki.Lifetime(root.Certificate).Seconds()
	if root.Unused { // replacing it restarts the gates of distribute
		part = unusedPart
	} else if r.config.Early && aging {
		part = earlyPart
	}
	lifetime := s.expiry.Sub(newest.Created) // from receipt, not from the backdated NotBefore
	return newest.Created.Add(time.Duration(float64(lifetime) * part))
}

// expiryOf returns the earliest expiry in an issuer's chain, root included, or an error if any part has expired.
func (r *Renewer) expiryOf(a *document.Authority) (time.Time, error) {
	bundle, err := r.config.Authority.Document().Bundle(r.config.Domain)
	if err != nil {
		return time.Time{}, err
	}
	chain, err := a.Path()
	if err != nil {
		return time.Time{}, err
	}
	first, err := firstToExpire(bundle, chain, time.Now())
	if err != nil {
		return time.Time{}, err
	}
	return first.NotAfter, nil
}

// firstToExpire returns the certificate that expires first on a chain's path to its root, both included.
func firstToExpire(b *trust.Bundle, chain []*x509.Certificate, now time.Time) (*x509.Certificate, error) {
	path, err := b.PathTo(chain, now)
	if err != nil {
		return nil, err
	}
	return slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }), nil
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
func Shorten(err error) string { return text.Shorten(err.Error(), maxReason) }

// Renew asks once for each issuer that is due, or for the active root's if none is due. An error changes nothing.
func (r *Renewer) Renew(ctx context.Context) error {
	all := r.wanted()
	now := time.Now()
	if len(all) == 0 {
		return errOurs{errors.New("no root takes its issuers from a parent CA")}
	}
	due := collect.Filter(all, func(x authority.ExternalRoot) bool { return !r.dueUnder(x, now).After(now) })
	if len(due) == 0 {
		due = all[len(all)-1:]
	}
	var first error
	for _, root := range due {
		name, err := r.renewUnder(ctx, root)
		if ctx.Err() != nil {
			return err // shutdown is not a failure of the parent
		}
		r.count(name, err)
		first = cmp.Or(first, err)
	}
	r.record(first)
	return first
}

// record sets the error that Err returns.
func (r *Renewer) record(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// count updates the metrics of the named parent with the outcome of a request. Local failures are not counted.
func (r *Renewer) count(name string, err error) {
	outcome := "ok"
	if _, ours := errors.AsType[errOurs](err); ours {
		return
	} else if _, unfit := errors.AsType[errUnfit](err); unfit {
		outcome = "refused"
	} else if err != nil {
		outcome = "failed"
	}
	r.requests.WithLabelValues(name, outcome).Inc()
	r.up.WithLabelValues(name).Set(process.Truth(err == nil))
}

// renewUnder gets an issuer under a root from the first parent that signs under it. It returns that parent's name, or
// the name and the error of the likeliest one.
func (r *Renewer) renewUnder(ctx context.Context, root authority.ExternalRoot) (name string, err error) {
	// Each element says whether to ask Previous instead of Parent. Previous goes first for an active root that Parent
	// was seen not to sign under.
	order := []bool{false}
	if offer := r.Offer(); r.config.Previous != nil {
		order = []bool{false, true}
		if !root.Successor && offer.Chain != nil && !offer.Under(root.Certificate) {
			slices.Reverse(order)
		}
	}
	for i, previous := range order {
		asked, failed := r.request(ctx, root, previous)
		if i == 0 || failed == nil {
			name = asked
			err = failed
		}
		if _, ours := errors.AsType[errOurs](failed); failed == nil || ours {
			break
		}
	}
	return name, err
}

// request requests an issuer under a root from one parent, and imports it.
func (r *Renewer) request(ctx context.Context, root authority.ExternalRoot, previous bool) (name string, _ error) {
	a := r.config.Authority
	p := r.config.Parent
	name = r.config.Name
	if previous {
		p = r.config.Previous
		name = r.config.PreviousName
	}
	actor := "server, by its parent " + name
	der, err := a.Requests.ForParent(ctx, actor, root)
	if err != nil {
		return name, errOurs{err}
	}
	if choosing, ok := p.(rootChooser); ok {
		p = choosing.Under(pki.ID(root.Certificate))
	}
	chain, err := sign(ctx, p, der)
	if err != nil {
		r.recordUnanswered(p, der)
		return name, fmt.Errorf("parent %s: %w", name, err)
	}
	if !previous {
		r.recordResponse(chain, der)
	}
	awaitValidity(ctx, chain[0])
	if err = r.checkRoot(root, chain); err == nil {
		err = r.worthTaking(root, chain, time.Now())
	}
	if err != nil {
		return name, errUnfit{fmt.Errorf("parent %s: issuing certificate %q: %w", name, chain[0].Subject, err)}
	}
	if err := a.Importer.ImportAsLeader(ctx, actor, chain); errors.Is(err, replica.ErrNotLeader) {
		return name, errOurs{err}
	} else if err != nil {
		return name, errUnfit{fmt.Errorf("parent %s: %w", name, err)}
	}
	return name, nil
}

// checkRoot rejects a chain for the wrong side of a rotation. Import checks the other cases.
func (r *Renewer) checkRoot(root authority.ExternalRoot, chain []*x509.Certificate) error {
	if root.Successor && !pki.Leads(chain, root.Certificate) {
		return fmt.Errorf("it is not under the new root %q", root.Certificate.Subject)
	}
	for _, other := range r.config.Authority.Sources.ExternalRoots() {
		if !root.Successor && other.Successor && pki.Leads(chain, other.Certificate) {
			return fmt.Errorf("it is under the new root, so the issuer under the old root %q cannot be renewed",
				root.Certificate.Subject)
		}
	}
	return nil
}

// worthTaking rejects an issuer that would not extend the lifetime. Import reports chains that do not verify.
func (r *Renewer) worthTaking(root authority.ExternalRoot, chain []*x509.Certificate, now time.Time) error {
	bundle, err := r.config.Authority.Document().Bundle(r.config.Domain)
	if err != nil {
		return err
	}
	// The chain may bring a renewed root, whose later expiry then counts.
	if doc := r.config.Authority.Document().Clone(); doc.State(bundle.Domain()).RenewRoots(pki.SelfSignedOf(chain), now) {
		if bundle, err = doc.Bundle(bundle.Domain()); err != nil {
			return err
		}
	}
	first, err := firstToExpire(bundle, chain, now)
	if err != nil || r.chosenByParent(bundle, chain, now) {
		return nil
	}
	end := first.NotAfter.UTC()
	left := first.NotAfter.Sub(now).Truncate(time.Second)
	current, err := r.currentExpiry(root)
	switch {
	// err is nil if there is a usable issuer to compare with.
	case err == nil && !end.After(current) && !r.mustReplace(root, now):
		return fmt.Errorf(
			"chain expires at %s (%q) and the active issuer's chain at %s: renewal would not extend the lifetime",
			text.Time(end), first.Subject, text.Time(current))
	case err != nil && left < r.config.MinLifetime:
		return fmt.Errorf(
			"chain expires in %s (%q); it must be valid for at least %s, the lifetime of the certificates it will "+
				"sign", text.FlagValue(left), first.Subject, text.FlagValue(r.config.MinLifetime))
	case left < max(r.config.MinLifetime, r.config.Requested/2):
		r.config.Logger.Warn("parent CA granted a shorter lifetime than requested",
			"parent", r.config.Name, "not_after", end,
			"left", left.String(), "asked", r.config.Requested.String(), "subject", first.Subject.String())
	}
	return nil
}

// currentExpiry returns the expiry of the issuer that a renewal under a root replaces, or an error if none is usable.
func (r *Renewer) currentExpiry(root authority.ExternalRoot) (time.Time, error) {
	if root.Successor && root.Issuer != nil {
		return r.expiryOf(root.Issuer)
	} else if root.Issuer == nil {
		return time.Time{}, errors.New("there is no issuer to outlive")
	}
	in, err := r.config.Authority.Signing.Issuer()
	if err != nil {
		return time.Time{}, err
	}
	return in.NotAfter(), nil
}

// pause returns the delay after an error: the backoff, or longer if the parent asks, but at most an eighth of the
// issuer's remaining lifetime, with 20% jitter.
func (r *Renewer) pause(err error, delay time.Duration) time.Duration {
	most := emptyBackoff
	if in, err := r.config.Authority.Signing.Issuer(); err == nil {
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
	in, noIssuer := r.config.Authority.Signing.Issuer()
	if noIssuer != nil {
		r.config.Logger.Error("cannot issue certificates: no active issuer, and the parent CA did not provide one",
			args...)
		return
	}
	args = append(args, "not_after", in.NotAfter().UTC(), "left", time.Until(in.NotAfter()).Truncate(time.Second).String())
	level := slog.LevelWarn
	if time.Until(in.NotAfter()) < in.NotAfter().Sub(in.Certificate().NotBefore)/4 {
		level = slog.LevelError
	}
	r.config.Logger.Log(context.Background(), level,
		"issuer renewal by the parent CA failed; the current issuer remains active", args...)
}
