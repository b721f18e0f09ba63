package authority

import (
	"cmp"
	"context"
	"fmt"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// This file hands out the issuers that sign SVIDs. There are two while a migration or a rotation has moved only some
// identities: the active issuer signs for those that have not moved, and the second issuer for the others.

// Issuers returns the issuers that may sign now, all from one version of the document. The error explains why nothing
// can be issued. An unusable second issuer is no error, because it affects only the identities that have moved.
func (a *Manager) Issuers() (*Pair, error) {
	stored := a.pair.Load()
	if stored == nil {
		_, err := a.usable(nil)
		return nil, err
	}
	first, err := a.usable(stored.First.Issuer)
	if err != nil {
		return nil, err
	}
	current := *stored
	current.First.Issuer = first
	if stored.Second.Issuer != nil {
		current.Second.Issuer, current.SecondErr = a.usable(stored.Second.Issuer)
	}
	if stored.predecessor != nil {
		current.predecessor, _ = a.usable(stored.predecessor) // without it, the successor signs for everyone
	}
	if current.sameIssuers(stored) { // the ordinary case allocates nothing
		return stored, nil
	}
	return new(current), nil
}

func (p *Pair) sameIssuers(o *Pair) bool {
	return p.First.Issuer == o.First.Issuer && p.Second.Issuer == o.Second.Issuer && p.predecessor == o.predecessor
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

// SecondIssuerErr returns an error if the second issuer is unusable.
func (a *Manager) SecondIssuerErr() error {
	if p := a.pair.Load(); p != nil {
		return p.SecondErr
	}
	return nil
}

// updatePair pairs the active issuer with the second issuer of the current document, and logs what has changed.
func (a *Manager) updatePair(ctx context.Context) {
	before := cmp.Or(a.pair.Load(), new(Pair))
	after := a.cache.Pair(ctx, a.Document(), *a.inUse.Load(), before)
	a.pair.Store(after)
	if err := after.SecondErr; err != nil && err.Error() != fmt.Sprint(before.SecondErr) {
		a.config.Logger.Error("cannot issue certificates for the identities that have moved", "reason", err.Error())
	}
	if second := after.Second.Issuer; second != nil && second != before.Second.Issuer {
		a.config.Logger.Info("second issuer in use for its share of the identities",
			"issuer", second.SKI(), "trust_domain", second.Domain().String(), "not_after", second.NotAfter().UTC())
	}
}
