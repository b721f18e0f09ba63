package document

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// ReplaceIssuer makes cert the active issuer and retires the previous one. Existing leaves stay valid, because each is
// sent with its issuer. The retired issuer keeps its key to sign CRLs until its leaves have expired.
func (d *Document) ReplaceIssuer(
	td trust.Domain, key Key, s *keys.Sealer, cert *x509.Certificate, chain ...*x509.Certificate,
) error {
	if err := d.retire(td); err != nil {
		return err
	}
	return d.Add(td, KindIssuer, key, s, cert, chain...)
}

// retire retires the active issuer.
func (d *Document) retire(td trust.Domain) error {
	old, err := d.Active(td, KindIssuer)
	if err != nil {
		return err
	}
	now := time.Now().UTC().Truncate(time.Second)
	retired := now   // the old issuer's last signature
	expiredBy := now // the time at which earlier issuers are judged
	// If the old issuer is not valid now, the clock may be wrong, and the issuer's creation time replaces it. A clock
	// that is behind would date the last signature too early. One that is ahead would drop earlier issuers whose leaves
	// still need CRLs once it is corrected.
	switch {
	case old.Postdated(now) && old.Created.After(now):
		retired = old.Created
	case old.Expired(now) && old.Created.Before(now):
		expiredBy = old.Created
	}
	old.State = StateRetiring
	old.Retired = &retired
	d.DropExpiredIssuers(td, expiredBy)
	d.DropPrepared(td)
	return nil
}

// DropExpiredIssuers keeps the document small. It removes retired issuers that have expired, and the keys of those
// whose leaves must have expired under any profile.
func (d *Document) DropExpiredIssuers(td trust.Domain, now time.Time) {
	state := d.State(td)
	kept := state.Authorities[:0]
	for _, a := range state.Authorities {
		if cert, err := a.X509(); a.Kind == KindIssuer && a.State == StateRetiring && err == nil {
			if now.After(cert.NotAfter) {
				continue
			}
			if a.Retired != nil && now.After(a.Retired.Add(ca.LeafTTLLimit)) {
				a.Key = nil
				a.KeyRef = ""
				a.CRL = nil
			}
		}
		kept = append(kept, a)
	}
	state.Authorities = kept
}

// Prepared returns the prepared issuer, or nil. It excludes a rotation's successor, which waits for the rotation's
// gates while the active issuer may need renewal under its own root.
func (d *Document) Prepared(td trust.Domain) *Authority {
	state := d.OrEmpty(td)
	succession := state.Succession()
	return state.Authorities.findIssuer(StatePrepared, func(a *Authority) bool { return !succession.isSuccessor(a) })
}

// DropPrepared removes prepared issuers, except a rotation's successor.
func (d *Document) DropPrepared(td trust.Domain) {
	state := d.State(td)
	// The result is a new list, because isSuccessor reads the old one.
	state.Authorities = collect.Filter(state.Authorities, func(a Authority) bool {
		return a.Kind != KindIssuer || a.State != StatePrepared || state.Succession().isSuccessor(&a)
	})
}

// Promote makes a prepared issuer the active one. It retires the active issuer, and moves the promoted one to the end
// of Authorities.
func (d *Document) Promote(td trust.Domain, id string) error {
	state := d.State(td)
	// If the key also has an entry under a rotation's new root, that entry is left for the rotation to activate.
	at := slices.IndexFunc(state.Authorities, func(a Authority) bool {
		return a.Kind == KindIssuer && a.ID == id && a.State == StatePrepared &&
			!(state.Succession().continues(id) && state.Succession().isSuccessor(&a))
	})
	if at < 0 { // the ID alone could match the active issuer, if its key was certified again
		return fmt.Errorf("issuer %s is no longer prepared", id)
	}
	promoted := state.Authorities[at]
	promoted.State = StateActive
	promoted.Wanted = false
	state.Authorities = slices.Delete(state.Authorities, at, at+1)
	if err := d.retire(td); err != nil {
		return err
	}
	state.Authorities = append(state.Authorities, promoted)
	return nil
}
