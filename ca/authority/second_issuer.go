package authority

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust/pki"
)

// secondRenewer renews the second issuer.
//
// In the phase issue of a migration or a partial rotation, the second issuer signs under the new root for the
// identities that have moved. That phase may last longer than an issuer's lifetime. The second issuer is therefore
// renewed like the active one: under the same root, at half of its lifetime, by preparing a successor and later
// activating it.
type secondRenewer struct {
	config    Config
	replica   *replica.Replica
	cache     *Issuers
	signing   *Signing
	files     *Files
	generator *Generator
	activator *Activator
	deleter   *keyDeleter
	results   *renewalLog
}

// reconcile renews the second issuer in time. Only the leader calls it.
func (w *secondRenewer) reconcile(ctx context.Context, now time.Time) {
	filesErr := w.prepareFromFiles(ctx)
	doc := w.replica.Document()
	if doc.OrEmpty(w.config.Domain).Succession().Second() == nil {
		return
	}
	if err := cmp.Or(filesErr, w.renew(ctx, doc, now)); err != nil {
		w.results.record(fmt.Errorf("issuer of the identities that have moved: %w", err), w.signing.InUse(), now)
	}
}

// renew prepares the second issuer's successor, activates it, or drops an invalid one, whichever is due.
func (w *secondRenewer) renew(ctx context.Context, doc *document.Document, now time.Time) error {
	state := doc.OrEmpty(w.config.Domain)
	second := state.Succession().Second()
	next := state.Succession().NextSecond()
	cert, err := second.X509()
	switch {
	case err != nil:
		return err
	case next == nil && state.Succession().ExternalSuccessor(): // the files, a parent CA or an admin supplies it
		return nil
	case next == nil:
		return w.prepareIfDue(ctx, doc, now)
	case outsideValidity(next, now):
		return w.dropNext(ctx, next.ID)
	case outsideValidity(second, now): // no leaf is valid any more, so there is no CRL to wait for
		return w.activate(ctx, second.ID, next.ID, now)
	case !next.Wanted && !w.activator.due(next, cert, now):
		return nil
	}
	err = cmp.Or(w.activator.announced(ctx, next, cert, now), w.activator.awaitClusters(next.ID, cert, now))
	if err != nil {
		return err
	}
	return w.activate(ctx, second.ID, next.ID, now)
}

// prepareFromFiles makes a new issuer in the plugged-in files the successor of the second issuer.
func (w *secondRenewer) prepareFromFiles(ctx context.Context) error {
	if w.newInFiles(w.replica.Document()) == nil {
		return nil
	}
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		set := w.newInFiles(next)
		if set == nil {
			return replica.ErrUnchanged
		}
		_, err := next.SupplySuccessor(w.config.Domain, nil, &document.Made{
			Certificate: set.Chain[0], Chain: set.Served()[1:],
		})
		return err
	})
}

// newInFiles returns the plugged-in files if they have an unknown issuer under the second issuer's root.
func (w *secondRenewer) newInFiles(doc *document.Document) *plugged.Set {
	state := doc.OrEmpty(w.config.Domain)
	if state.Succession().Second() == nil {
		return nil
	}
	set := w.files.under(state.Rotation.ToRoot)
	if set == nil || state.Authorities.Get(document.KindIssuer, pki.ID(set.Chain[0])) != nil {
		return nil
	}
	return set
}

// prepareIfDue creates the successor of a second issuer that is past half of its lifetime, or not valid yet.
func (w *secondRenewer) prepareIfDue(ctx context.Context, doc *document.Document, now time.Time) error {
	second := doc.OrEmpty(w.config.Domain).Succession().Second()
	root := doc.OrEmpty(w.config.Domain).Rotation.ToRoot
	begin, lifetime, err := second.Lifetime()
	if err != nil {
		return err
	}
	if due := now.Sub(begin) > lifetime/2 || second.Postdated(now); !due {
		return nil
	}
	cert, key, err := w.generator.newIssuer(ctx, doc, root)
	if err != nil {
		w.deleter.deleteUnused(ctx, key) // or each retry would leave one behind while the root key fails
		return fmt.Errorf("creating the next issuer under root %s: %w", root, err)
	}
	mayBeStored := false
	err = w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(w.config.Domain)
		if !hasID(state.Succession().Second(), second.ID) || state.Succession().NextSecond() != nil {
			return replica.ErrUnchanged
		}
		if err := next.PrepareSecond(w.config.Domain, key, w.config.Sealer, cert); err != nil {
			return err
		}
		mayBeStored = true
		return w.cache.Try(ctx, next, state.Succession().NextSecond())
	})
	if !mayBeStored {
		w.deleter.deleteUnused(ctx, key)
	}
	return err
}

// activate replaces the second issuer by its successor.
func (w *secondRenewer) activate(ctx context.Context, second, successor string, now time.Time) error {
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(w.config.Domain)
		if !hasID(state.Succession().Second(), second) || !hasID(state.Succession().NextSecond(), successor) {
			return replica.ErrUnchanged // another replica was faster, or the phase is over
		}
		promoted, err := next.PromoteSecond(w.config.Domain, now)
		if err != nil {
			return err
		}
		return w.cache.Try(ctx, next, promoted)
	})
}

// dropNext removes the prepared successor of the second issuer.
func (w *secondRenewer) dropNext(ctx context.Context, id string) error {
	return w.replica.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(w.config.Domain)
		if !hasID(state.Succession().NextSecond(), id) {
			return replica.ErrUnchanged
		}
		state.DropIssuer(id)
		return nil
	})
}

func hasID(x *document.Authority, id string) bool { return x != nil && x.ID == id }
