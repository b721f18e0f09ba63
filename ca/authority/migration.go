package authority

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// During a trust domain migration two issuers sign, each for its share of the identities.

// updatePair pairs the active issuer with the migration's second issuer, according to the current document.
func (a *Manager) updatePair(ctx context.Context) {
	was := a.pair.Load()
	next := a.held.Pair(ctx, a.Document(), *a.inUse.Load(), was)
	a.pair.Store(next)
	logged := func(err error) bool { return was != nil && was.Lacks != nil && was.Lacks.Error() == err.Error() }
	if next.Lacks != nil && !logged(next.Lacks) {
		a.config.Logger.Error("cannot issue certificates for the identities that have moved",
			"reason", next.Lacks.Error())
	}
	if i := next.Second.Issuer; i != nil && (was == nil || was.Second.Issuer != i) {
		a.config.Logger.Info("second issuer in use for its share of the identities",
			"issuer", i.SKI(), "trust_domain", i.Domain().String(), "not_after", i.NotAfter().UTC())
	}
}

// Issuers returns the signing issuers: one, or one for each trust domain of a migration, both from the same document
// version. The error explains why nothing can be issued.
func (a *Manager) Issuers() (*Pair, error) {
	p := a.pair.Load()
	if p == nil {
		_, err := a.usable(nil, nil)
		return nil, err
	}
	first, err := a.usable(p.First.Issuer, nil)
	if err != nil {
		return nil, err
	}
	if p.held != nil {
		if held, _ := a.usable(p.held, nil); held != p.held {
			p = new(*p)
			p.held = held
		}
	}
	second := p.Second.Issuer
	if second != nil {
		if second, err = a.usable(second, nil); err != nil {
			return p.With(first, nil, err), nil // identities of the first domain are unaffected
		}
	}
	return p.With(first, second, p.Lacks), nil
}

// IssuerFor maps an identity in any of the CA's trust domains to the domain in which it now gets certificates, and
// returns the issuer for it.
func (a *Manager) IssuerFor(id trust.ID) (*ca.Issuer, trust.ID, error) {
	p, err := a.Issuers()
	if err != nil {
		return nil, id, err
	}
	return p.For(id)
}

// CurrentDomain returns the CA's current trust domain.
func (a *Manager) CurrentDomain() trust.Domain { return a.Document().CurrentDomain(a.config.Domain) }

// SecondIssuerErr returns an error if a migration's second issuer is unusable.
func (a *Manager) SecondIssuerErr() error {
	if p := a.pair.Load(); p != nil {
		return p.Lacks
	}
	return nil
}

// Migratable returns an error, with the alternative, if this server cannot migrate to the trust domain.
func (a *Manager) Migratable(to trust.Domain) error {
	return checkMigration(a.Document(), a.config.Domain, to, time.Now())
}

// checkMigration refuses a migration while downstream CAs pin the root, because they sign for one trust domain.
func checkMigration(d *document.Document, td, to trust.Domain, now time.Time) error {
	root, err := d.Active(td, document.KindRoot)
	if err := cmp.Or(err, ca.CheckDomain(to)); err != nil {
		return err
	}
	var names []string
	for _, x := range document.DownstreamUnder(d.State(td).DownstreamIssuers, root.ID, now) {
		names = append(names, fmt.Sprintf("%s until %s", x.To, text.Time(x.Until)))
	}
	if len(names) > 0 {
		return fmt.Errorf(
			"downstream CAs have issuers under this root, pin it, and sign for one trust domain: %s. Remove them "+
				"from `issuers` in the config and wait until those issuers have expired",
			strings.Join(names, ", "))
	}
	return nil
}

// preparePluggedSecond makes a new issuer in the files the successor of the second issuer.
func (a *Manager) preparePluggedSecond(ctx context.Context) error {
	isNew := func(doc *document.Document) *plugged.Set {
		state := a.stateOf(doc)
		if state.Second() == nil {
			return nil
		}
		set := a.filesUnder(state.Rotation.ToRoot)
		if set == nil || state.Get(document.KindIssuer, CertificateID(set.Chain[0])) != nil {
			return nil
		}
		return set
	}
	if isNew(a.Document()) == nil {
		return nil
	}
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		set := isNew(next)
		if set == nil {
			return replica.ErrUnchanged
		}
		_, err := next.SupplySuccessor(a.config.Domain, nil, &document.Made{
			Certificate: set.Chain[0], Chain: set.Served()[1:],
		})
		return err
	})
}

// reconcileSecond renews a migration's second issuer in time. Only the leader calls it.
func (a *Manager) reconcileSecond(ctx context.Context, now time.Time) {
	failed := a.preparePluggedSecond(ctx)
	c := a.config
	doc := a.Document()
	if a.stateOf(doc).Second() == nil {
		return
	}
	err := ReconcileSecond(ctx, SecondConfig{
		Domain: c.Domain, Sealer: c.Sealer, TTL: a.lifetimes().issuer, Held: a.held,
		Lead: a.ChangeAsLeader, Drop: a.deleteUnusedKeys,
		Ready: func(next *document.Authority, using *x509.Certificate) (bool, error) {
			if !next.Wanted && !a.due(next, using, now) {
				return false, nil
			}
			err := cmp.Or(a.announced(ctx, next, using, now), a.awaitClusters(next.ID, using, now))
			return err == nil, err
		},
	}, doc, now)
	if err = cmp.Or(failed, err); err != nil {
		err = fmt.Errorf("issuer of the identities that have moved: %w", err)
	}
	a.logResult(err, a.issuer.Load(), now)
}
