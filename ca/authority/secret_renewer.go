package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// An issuer of Secrets lasts twice as long as their certificates. Its successor is prepared after secretsDue of
	// that lifetime, and waits for at most secretsLead more, so it signs before a certificate would have to be
	// shortened.
	secretsDue, secretsLead = 0.45, 0.04
	// secretsPatience is how long requests wait for a first issuer of Secrets, before the issuer of SVIDs signs them.
	secretsPatience = 2 * time.Minute
	// publishRetry is the interval between attempts to publish a first issuer, for which requests may be waiting.
	publishRetry = 5 * time.Second
)

// SecretRenewer keeps an issuer of Secrets under each root that signs or is about to, and retires those issuers when
// the feature is off. Only the leader acts.
type SecretRenewer struct {
	config    Config
	replica   *replica.Replica
	cache     *Issuers
	maker     *secretIssuerMaker
	activator *Activator
	deleter   *keyDeleter

	mu     sync.Mutex                // guards failed
	failed map[string]*failedAttempt // by root
}

// failedAttempt is why the last attempt to create an issuer under a root failed.
type failedAttempt struct {
	err     error
	backoff backoff.Backoff
	retry   time.Time
}

// SecretParent has a parent CA sign a CSR in DER, and asks for a lifetime. It returns the unverified chain.
type SecretParent func(ctx context.Context, csr []byte, ttl time.Duration) ([]*x509.Certificate, error)

// UseParent sets the source of the issuers of Secrets under external roots. Call it before Run.
func (w *SecretRenewer) UseParent(p SecretParent) { w.maker.parent = p }

// run has a loop of its own, because a parent CA may take a minute, which must not delay the issuer of SVIDs.
func (w *SecretRenewer) run(ctx context.Context) {
	loop := task.Loop{Changed: task.Signals{w.replica.NextDocument, w.replica.Election.Elected}}
	loop.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		if !w.replica.IsLeader() {
			return reconcileEvery, nil
		}
		return w.reconcile(ctx, time.Now()), nil
	})
}

// reconcile takes at most one step under each root, and returns the time until it should run again.
func (w *SecretRenewer) reconcile(ctx context.Context, now time.Time) time.Duration {
	delay := reconcileEvery
	err := w.stopNeedless(ctx, now)
	for _, root := range w.roots(w.replica.Document()) {
		doc := w.replica.Document()
		all := doc.OrEmpty(w.config.Domain).Authorities
		current := all.SecretIssuer(root)
		next := all.NextSecretIssuer(root)
		switch {
		case next == nil && w.due(all, root, now):
			w.prepare(ctx, doc, root, now)
			delay = publishRetry
		case next != nil && (current == nil || w.waited(current, next, now)):
			err = cmp.Or(err, w.publish(ctx, doc, next, now))
			if now.Sub(next.Created) < secretsPatience {
				delay = publishRetry
			}
		}
	}
	if _, waits := errors.AsType[*pendingError](err); err != nil && !waits && ctx.Err() == nil &&
		!errors.Is(err, replica.ErrNotLeader) {
		w.config.Logger.Warn("cannot update the issuers of Secrets; retrying", "reason", err.Error())
	}
	return delay
}

// roots returns the IDs of the roots that should get issuers of Secrets.
func (w *SecretRenewer) roots(doc *document.Document) (ids []string) {
	if w.config.Secrets == nil || doc.Format < document.FormatSecrets {
		return nil
	}
	state := doc.OrEmpty(w.config.Domain)
	active, _ := doc.Active(w.config.Domain, document.KindRoot)
	for _, root := range []*document.Authority{active, pendingRoot(state)} {
		if root != nil && w.maker.unavailable(state, root.ID) == "" {
			ids = append(ids, root.ID)
		}
	}
	return ids
}

// stopNeedless retires the issuers of Secrets that cannot or will not sign again. That under the old root of a rotation
// stays, because a hold or a rollback needs it.
func (w *SecretRenewer) stopNeedless(ctx context.Context, now time.Time) error {
	needless := func(doc *document.Document) func(*document.Authority) bool {
		active, err := doc.Active(w.config.Domain, document.KindRoot)
		rotating := doc.Rotating(w.config.Domain) != nil
		return func(a *document.Authority) bool {
			leftBehind := err == nil && !rotating && a.RootID() != active.ID
			return a.State == document.StateSecrets &&
				(w.config.Secrets == nil || a.Tainted != nil || outsideValidity(a, now) || leftBehind)
		}
	}
	hasNeedless := func(doc *document.Document) bool {
		return slices.ContainsFunc(slices.Collect(doc.OrEmpty(w.config.Domain).Authorities.OfKind(document.KindIssuer)),
			needless(doc))
	}
	if !hasNeedless(w.replica.Document()) {
		return nil
	}
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		if !hasNeedless(next) {
			return replica.ErrUnchanged
		}
		next.State(w.config.Domain).StopSecretIssuers(now, needless(next))
		return nil
	})
}

// due reports whether to create an issuer under a root that has no prepared one.
func (w *SecretRenewer) due(all document.Authorities, root string, now time.Time) bool {
	w.mu.Lock()
	failed := w.failed[root]
	w.mu.Unlock()
	current := all.SecretIssuer(root)
	if failed != nil && now.Before(failed.retry) {
		return false
	} else if current == nil {
		return true
	}
	begin, lifetime, err := current.Lifetime()
	rootCert, rootErr := all.Get(document.KindRoot, root).X509()
	if err != nil || rootErr != nil || !rootCert.NotAfter.After(begin.Add(lifetime)) { // no successor could last longer
		return false
	}
	// Where the root's key is at hand, a longer Config.Secrets takes effect at once. A parent may have limits of its
	// own.
	tooShort := all.HasKeyOfRoot(root) && begin.Add(lifetime).Sub(now) < w.config.Secrets.MaxTTL()
	return tooShort || now.Sub(begin).Seconds() > secretsDue*lifetime.Seconds()
}

// waited reports whether the consumers that were absent when next was prepared, and so may lack its CRL, have only
// expired SVIDs by now. It does not wait if that would shorten certificates.
func (w *SecretRenewer) waited(current, next *document.Authority, now time.Time) bool {
	begin, lifetime, _ := current.Lifetime()
	lead := min(MaxTTL(w.config.Profiles), time.Duration(secretsLead*float64(lifetime)))
	return now.Sub(next.Created) >= lead || now.Sub(begin) >= lifetime/2
}

// prepare creates and stores an issuer under a root. It records a failure for the requests to show, and backs off.
func (w *SecretRenewer) prepare(ctx context.Context, doc *document.Document, root string, now time.Time) {
	made, err := w.maker.make(ctx, doc, root)
	if err == nil {
		err = w.store(ctx, root, made)
	}
	if ctx.Err() != nil || errors.Is(err, replica.ErrNotLeader) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil {
		delete(w.failed, root)
		return
	}
	last := cmp.Or(w.failed[root], &failedAttempt{backoff: backoff.Backoff{Initial: publishRetry, Max: time.Hour}})
	failed := &failedAttempt{err: errors.New(text.Shorten(err.Error(), 500)), backoff: last.backoff}
	failed.retry = now.Add(failed.backoff.Next())
	w.failed[root] = failed
	w.config.Logger.Warn("cannot create an issuer of Secrets; their certificates may be shorter than requested",
		"root", root, "reason", failed.err.Error(), "retry_at", failed.retry.UTC())
}

// store checks a new issuer, and adds it to the document.
func (w *SecretRenewer) store(ctx context.Context, root string, made *document.Made) error {
	td := w.config.Domain
	mayBeStored := false
	err := w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(td)
		if !slices.Contains(w.roots(next), root) || state.Authorities.NextSecretIssuer(root) != nil {
			return replica.ErrUnchanged
		}
		x, err := next.PrepareSecretIssuer(td, w.config.Sealer, made)
		if err == nil {
			err = w.cache.Try(ctx, next, x)
		}
		if err != nil {
			return err
		}
		// Under a root that does not sign yet, the gates of the rotation wait for the CRL. The new generation makes
		// them ask each consumer again.
		if r := state.Rotation; r != nil && r.ToRoot == root && !r.HasSigned() {
			state.Generation++
			state.PromoteSecretIssuer(root, time.Now())
		}
		mayBeStored = true
		return nil
	})
	if !mayBeStored {
		w.deleter.deleteUnused(ctx, made.Key)
	}
	return err
}

// publish lets a prepared issuer sign if its CRL is distributed, and otherwise returns a pendingError.
func (w *SecretRenewer) publish(
	ctx context.Context, doc *document.Document, x *document.Authority, now time.Time,
) error {
	if err := w.activator.distributed(ctx, doc, x, now); err != nil {
		return &pendingError{x.ID, err}
	}
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(w.config.Domain)
		if !hasID(state.Authorities.NextSecretIssuer(x.RootID()), x.ID) {
			return replica.ErrUnchanged
		}
		state.PromoteSecretIssuer(x.RootID(), now)
		return nil
	})
}

// failure returns why the last attempt to create an issuer under a root failed, or nil.
func (w *SecretRenewer) failure(root string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if failed := w.failed[root]; failed != nil {
		return failed.err
	}
	return nil
}

// whyNone says why no issuer of Secrets can sign for long under a root, and whether one should within moments.
func (w *SecretRenewer) whyNone(doc *document.Document, root string) (why string, soon bool) {
	state := doc.OrEmpty(w.config.Domain)
	next := state.Authorities.NextSecretIssuer(root)
	err := w.failure(root)
	switch why := w.maker.unavailable(state, root); {
	case why != "":
		return why, false
	case next != nil:
		return "the CRL of the new issuer of Secrets is still being distributed",
			time.Since(next.Created).Abs() < secretsPatience
	case err != nil:
		return fmt.Sprintf("no issuer of Secrets could be created: %v", err), false
	case state.Authorities.SecretIssuer(root) != nil:
		return "the issuer of Secrets expires even sooner", false
	case !slices.Contains(w.roots(doc), root):
		return "its root is being replaced", false
	}
	return "the issuer of Secrets is being created", true
}
