package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
)

// Renewer replaces the active issuer outside a rotation: with one from the plugged-in files, or with one that it
// creates under the root's key. Only the leader runs it.
type Renewer struct {
	config    Config
	replica   *replica.Replica
	cache     *Issuers
	signing   *Signing
	files     *Files
	adopter   *filesAdopter
	generator *Generator
	activator *Activator
	deleter   *keyDeleter
	results   *renewalLog

	staged bool // rotations renew the issuer; see Staged
}

// Staged declares that package rotate/controller rotates the issuers by policy. Otherwise they are renewed at half of
// their lifetime. Call it before Run.
func (w *Renewer) Staged() { w.staged = true }

// reconcile replaces an issuer that is past half of its lifetime, or warns if the root key is external. Only the
// leader calls it. Each call takes at most one step: it prepares the next issuer, activates it, or drops a prepared
// issuer that cannot sign.
func (w *Renewer) reconcile(ctx context.Context, now time.Time) {
	i := w.signing.InUse()
	doc := w.replica.Document()
	next := doc.Prepared(w.config.Domain)
	activeInvalid := issuerInvalid(doc, w.config.Domain, now)
	w.results.failed.Store(nil) // an attempt may outlast the next checkCanLead
	var err error
	switch {
	case w.files.replacesIssuer(doc):
		err = w.adopter.reconcile(ctx, doc, now)
	case w.files.InUse() && !w.files.dropped(next): // the files were rejected, or wait for a rotation
		err = w.files.checkCurrent(doc)
	case next != nil && w.isStray(doc, next):
		err = w.dropStray(ctx)
	case next != nil && activeInvalid: // no leaf is valid any more, so there is no CRL to wait for
		err = w.activator.activate(ctx, w.replica.ChangeAsLeader, next.ID)
	case i == nil && !activeInvalid: // other replicas may sign with it; the local failure was logged
		return
	case next != nil && (next.Wanted || w.activator.due(next, i.Certificate(), now)):
		if err = w.activator.announced(ctx, next, i.Certificate(), now); err == nil {
			err = w.activator.activate(ctx, w.replica.ChangeAsLeader, next.ID)
		}
	// next is not due yet, or package renewal asks the parent
	case next != nil || (w.config.Parented && rootIsExternal(w.replica.Document(), w.config.Domain)):
		return
	case activeInvalid:
		err = w.renew(ctx)
	// Nothing is to do before half of the lifetime. After that a rotation renews the issuer, unless the rotation is
	// stuck and the issuer is about to expire.
	case !IssuerHalfExpired(doc, w.config.Domain, now) ||
		(w.leftToRotation(doc) && i.NotAfter().Sub(now) >= w.activator.lead(i.Certificate())/2):
		return
	default:
		err = w.prepare(ctx)
	}
	w.results.record(err, i, now)
}

// leftToRotation reports whether a rotation, and not reconcile, prepares the next issuer. During a root rotation
// no issuer rotation can start, and a gate may wait longer than an issuer's lifetime, so the issuer is renewed as
// usual.
func (w *Renewer) leftToRotation(doc *document.Document) bool {
	r := doc.OrEmpty(w.config.Domain).Rotation
	return w.staged && (r == nil || r.Kind != document.KindRoot)
}

// isStray reports whether a prepared issuer cannot sign: it is outside its validity period, has left the plugged-in
// files, or is under a root that a rotation has since deactivated.
func (w *Renewer) isStray(doc *document.Document, x *document.Authority) bool {
	if outsideValidity(x, time.Now()) || w.files.dropped(x) {
		return true
	}
	// Several pinned roots may be active.
	root := doc.OrEmpty(w.config.Domain).Authorities.Get(document.KindRoot, x.RootID())
	return x.RootID() != "" && (root == nil || root.State != document.StateActive)
}

// dropStray forgets a prepared issuer that will not sign.
func (w *Renewer) dropStray(ctx context.Context) error {
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		x := next.Prepared(w.config.Domain)
		if x == nil || !w.isStray(next, x) {
			return replica.ErrUnchanged
		}
		next.DropPrepared(w.config.Domain)
		return nil
	})
}

// prepare creates the next issuer under the active root. Verifiers need only its CRL in advance, because each leaf is
// sent with its issuer.
func (w *Renewer) prepare(ctx context.Context) error {
	err := w.createSuccessor(ctx, func(
		next *document.Document, key document.Key, cert *x509.Certificate,
	) (*document.Authority, error) {
		err := next.Prepare(w.config.Domain, key, w.config.Sealer, cert)
		return next.Prepared(w.config.Domain), err
	})
	if next := w.replica.Document().Prepared(w.config.Domain); err == nil && next != nil {
		w.config.Logger.Info("next issuer prepared; it starts signing once its CRL is distributed", "issuer", next.ID)
	}
	return err
}

// renew creates an issuer under the active root and activates it at once. It is for when no issuer works; otherwise see
// prepare.
func (w *Renewer) renew(ctx context.Context) error {
	return w.createSuccessor(ctx, func(
		next *document.Document, key document.Key, cert *x509.Certificate,
	) (*document.Authority, error) {
		old, err := next.Active(w.config.Domain, document.KindIssuer)
		if err != nil {
			return nil, err
		}
		replaced := old.ID
		if err := next.ReplaceIssuer(w.config.Domain, key, w.config.Sealer, cert); err != nil {
			return nil, err
		}
		x, err := next.Active(w.config.Domain, document.KindIssuer)
		if err == nil {
			next.State(w.config.Domain).Succession().Renewed(replaced, x.ID)
		}
		return x, err
	})
}

// createSuccessor creates the next issuer and calls put to add it to the document. The issuer is checked before the
// document is stored, so that the next start never finds an unusable one.
func (w *Renewer) createSuccessor(
	ctx context.Context,
	put func(next *document.Document, key document.Key, cert *x509.Certificate) (*document.Authority, error),
) error {
	c := w.config
	doc := w.replica.Document()
	before, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		return err
	}
	cert, key, err := w.generator.newIssuer(ctx, doc, "")
	if err != nil {
		w.deleter.deleteUnused(ctx, key) // or each retry would leave one behind while the root key fails
		return fmt.Errorf("creating the next issuer: %w", err)
	}
	mayBeStored := false
	err = w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		active, err := next.Active(c.Domain, document.KindIssuer)
		if err != nil || active.ID != before.ID || next.Prepared(c.Domain) != nil || underOtherRoot(next, c.Domain, cert) {
			return cmp.Or(err, replica.ErrUnchanged) // another one was created concurrently
		}
		x, err := put(next, key, cert)
		if err != nil {
			return err
		}
		mayBeStored = true
		return w.cache.Try(ctx, next, x)
	})
	if !mayBeStored { // no document can refer to the key
		w.deleter.deleteUnused(ctx, key)
	}
	return err
}
