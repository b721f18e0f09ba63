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

// In the phase issue of a migration or a partial rotation, the second issuer signs under the new root for the
// identities that have moved. That phase may last longer than an issuer's lifetime. The second issuer is therefore
// renewed like the active one: under the same root, at half of its lifetime, by preparing a successor and later
// activating it.

// reconcileSecond renews the second issuer in time. Only the leader calls it.
func (a *Manager) reconcileSecond(ctx context.Context, now time.Time) {
	filesErr := a.prepareSecondFromFiles(ctx)
	doc := a.Document()
	if a.stateOf(doc).Succession().Second() == nil {
		return
	}
	if err := cmp.Or(filesErr, a.renewSecond(ctx, doc, now)); err != nil {
		a.logResult(fmt.Errorf("issuer of the identities that have moved: %w", err), a.issuer.Load(), now)
	}
}

// renewSecond prepares the second issuer's successor, activates it, or drops an invalid one, whichever is due.
func (a *Manager) renewSecond(ctx context.Context, doc *document.Document, now time.Time) error {
	state := a.stateOf(doc)
	second := state.Succession().Second()
	next := state.Succession().NextSecond()
	cert, err := second.X509()
	switch {
	case err != nil:
		return err
	case next == nil && state.Succession().ExternalSuccessor(): // the files, a parent CA or an admin supplies it
		return nil
	case next == nil:
		return a.prepareSecondIfDue(ctx, doc, now)
	case outsideValidity(next, now):
		return a.dropNextSecond(ctx, next.ID)
	case outsideValidity(second, now): // no leaf is valid any more, so there is no CRL to wait for
		return a.activateSecond(ctx, second.ID, next.ID, now)
	case !next.Wanted && !a.due(next, cert, now):
		return nil
	}
	if err := cmp.Or(a.announced(ctx, next, cert, now), a.awaitClusters(next.ID, cert, now)); err != nil {
		return err
	}
	return a.activateSecond(ctx, second.ID, next.ID, now)
}

// prepareSecondFromFiles makes a new issuer in the plugged-in files the successor of the second issuer.
func (a *Manager) prepareSecondFromFiles(ctx context.Context) error {
	if a.newSecondInFiles(a.Document()) == nil {
		return nil
	}
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		set := a.newSecondInFiles(next)
		if set == nil {
			return replica.ErrUnchanged
		}
		_, err := next.SupplySuccessor(a.config.Domain, nil, &document.Made{
			Certificate: set.Chain[0], Chain: set.Served()[1:],
		})
		return err
	})
}

// newSecondInFiles returns the plugged-in files if they have an unknown issuer under the second issuer's root.
func (a *Manager) newSecondInFiles(doc *document.Document) *plugged.Set {
	state := a.stateOf(doc)
	if state.Succession().Second() == nil {
		return nil
	}
	set := a.filesUnder(state.Rotation.ToRoot)
	if set == nil || state.Authorities.Get(document.KindIssuer, pki.ID(set.Chain[0])) != nil {
		return nil
	}
	return set
}

// prepareSecondIfDue creates the successor of a second issuer that is past half of its lifetime, or not valid yet.
func (a *Manager) prepareSecondIfDue(ctx context.Context, doc *document.Document, now time.Time) error {
	second := a.stateOf(doc).Succession().Second()
	root := a.stateOf(doc).Rotation.ToRoot
	begin, lifetime, err := second.Lifetime()
	if err != nil {
		return err
	}
	if due := now.Sub(begin) > lifetime/2 || second.Postdated(now); !due {
		return nil
	}
	cert, key, err := a.cache.NewIssuer(ctx, doc, root, a.lifetimes().issuer)
	if err != nil {
		a.deleteUnusedKeys(ctx, key) // or each retry would leave one behind while the root key fails
		return fmt.Errorf("creating the next issuer under root %s: %w", root, err)
	}
	mayBeStored := false
	err = a.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(a.config.Domain)
		if !hasID(state.Succession().Second(), second.ID) || state.Succession().NextSecond() != nil {
			return replica.ErrUnchanged
		}
		if err := next.PrepareSecond(a.config.Domain, key, a.config.Sealer, cert); err != nil {
			return err
		}
		mayBeStored = true
		return a.cache.Try(ctx, next, state.Succession().NextSecond())
	})
	if !mayBeStored {
		a.deleteUnusedKeys(ctx, key)
	}
	return err
}

// activateSecond replaces the second issuer by its successor.
func (a *Manager) activateSecond(ctx context.Context, second, successor string, now time.Time) error {
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(a.config.Domain)
		if !hasID(state.Succession().Second(), second) || !hasID(state.Succession().NextSecond(), successor) {
			return replica.ErrUnchanged // another replica was faster, or the phase is over
		}
		promoted, err := next.PromoteSecond(a.config.Domain, now)
		if err != nil {
			return err
		}
		return a.cache.Try(ctx, next, promoted)
	})
}

// dropNextSecond removes the prepared successor of the second issuer.
func (a *Manager) dropNextSecond(ctx context.Context, id string) error {
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		state := next.State(a.config.Domain)
		if !hasID(state.Succession().NextSecond(), id) {
			return replica.ErrUnchanged
		}
		state.DropIssuer(id)
		return nil
	})
}

func hasID(x *document.Authority, id string) bool { return x != nil && x.ID == id }
