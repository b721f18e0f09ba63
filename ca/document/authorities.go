package document

import (
	"cmp"
	"crypto/x509"
	"iter"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// Authorities are the roots and issuers of a lineage, in the order of their creation. One key may have an entry under
// each root of a rotation. Those entries have the same ID, and share their leaves, serial numbers, CRL and taint.
//
// The methods return pointers into the list, and change its entries in place.
type Authorities []Authority

// Get returns an authority by ID; nil if there is none. If its key has several certificates, that is the active one or
// else the newest. Use Succession for the issuers of a rotation.
func (all Authorities) Get(kind AuthorityKind, id string) *Authority {
	return all.find(kind, id, "")
}

// find returns the entry of an authority under a root, or under any if root is empty. Of several, it returns the active
// one, or else the newest.
func (all Authorities) find(kind AuthorityKind, id, root string) (found *Authority) {
	for i := range all {
		a := &all[i]
		matches := a.Kind == kind && a.ID == id && id != ""
		if !matches || (root != "" && a.RootID() != root) {
			continue
		}
		if a.State == StateActive {
			return a
		}
		found = a
	}
	return found
}

// OfKind iterates over the roots or the issuers, in their stored order.
func (all Authorities) OfKind(kind AuthorityKind) iter.Seq[*Authority] {
	return func(yield func(*Authority) bool) {
		for i := range all {
			if a := &all[i]; a.Kind == kind && !yield(a) {
				return
			}
		}
	}
}

// findIssuer returns the first issuer that is in the given state and satisfies match, or nil.
func (all Authorities) findIssuer(state AuthorityState, match func(*Authority) bool) *Authority {
	return collect.FindPointer(all, func(a *Authority) bool {
		return a.Kind == KindIssuer && a.State == state && match(a)
	})
}

// activeUnder returns the active issuer if it is under a root, and otherwise nil.
func (all Authorities) activeUnder(root string) *Authority {
	return all.findIssuer(StateActive, func(a *Authority) bool { return a.RootID() == root })
}

// issuerPreferring returns an issuer's entry under the given root if it has one, and otherwise the entry that Get
// returns.
func (all Authorities) issuerPreferring(id, root string) *Authority {
	if a := all.find(KindIssuer, id, root); a != nil {
		return a
	}
	return all.Get(KindIssuer, id)
}

// Activate makes an authority the active one of its kind and retires the previous one. It returns false if the
// authority is missing, or tainted and not already active.
func (all Authorities) Activate(kind AuthorityKind, id string, now time.Time) bool {
	next := all.Get(kind, id)
	// An issuer's key may have an entry under each root of a rotation. The entry under the active root is the one to
	// activate, because a rotation activates the root first.
	for _, root := range all {
		if kind == KindIssuer && root.Kind == KindRoot && root.State == StateActive {
			next = cmp.Or(all.find(kind, id, root.ID), next)
		}
	}
	if next == nil || (next.Tainted != nil && next.State != StateActive) {
		return false
	}
	for a := range all.OfKind(kind) {
		if a.State == StateActive && a != next {
			a.State = StateRetiring
			a.Retired = new(now.UTC().Truncate(time.Second))
		}
	}
	next.State = StateActive
	next.Retired = nil
	next.Wanted = false
	return true
}

// Retire stops an authority from signing certificates, whatever its state. That includes a prepared one: the successor
// in a rolled-back migration has signed for its share.
func (all Authorities) Retire(kind AuthorityKind, id string, now time.Time) {
	if a := all.Get(kind, id); a != nil && a.State != StateRetiring {
		a.State = StateRetiring
		a.Retired = new(now.UTC().Truncate(time.Second))
		a.Wanted = false
	}
}

// Lapsed reports whether an issuer that was replaced at or after since had already expired by then. Either no server
// ran for days, or the leader's clock is ahead.
func (all Authorities) Lapsed(since time.Time) bool {
	return slices.ContainsFunc(all, func(a Authority) bool {
		return a.Kind == KindIssuer && a.Retired != nil && !a.Retired.Before(since) && a.Expired(*a.Retired)
	})
}

// Retired reports whether a certificate is that of an issuer that was replaced.
func (all Authorities) Retired(cert *x509.Certificate) bool {
	return slices.ContainsFunc(all, func(x Authority) bool {
		have, err := x.X509()
		return err == nil && x.Kind == KindIssuer && x.State == StateRetiring && have.Equal(cert)
	})
}

// KeepCRLs stores the latest CRLs by issuer ID, and reports whether any was newer than the stored one.
func (all Authorities) KeepCRLs(crls map[string][]byte) (changed bool) {
	for x := range all.OfKind(KindIssuer) {
		if crl := crls[x.ID]; crl != nil && x.KeepCRL(crl) {
			changed = true
		}
	}
	return changed
}

// Tainted returns when each tainted authority was tainted, by Authority.TaintKey.
func (all Authorities) Tainted() map[string]*time.Time {
	tainted := map[string]*time.Time{}
	for i := range all {
		if a := &all[i]; a.Tainted != nil {
			tainted[a.TaintKey()] = a.Tainted
		}
	}
	return tainted
}

// SVIDKeyType returns the SVIDKeyType of the root that an authority is, or is under. x may be nil.
func (all Authorities) SVIDKeyType(x *Authority) string {
	if x == nil {
		return ""
	}
	if root := all.Get(KindRoot, x.RootID()); root != nil {
		return root.SVIDKeyType
	}
	return ""
}

// assignDomain sets the trust domain of the last added authority if the rotation is a migration, and returns its ID.
func (all Authorities) assignDomain(r *Rotation) string {
	a := &all[len(all)-1]
	if r.Migration != nil {
		a.Domain = r.Migration.To
	}
	return a.ID
}

func cloneAuthorities(all []Authority) []Authority {
	all = slices.Clone(all)
	for i := range all {
		a := &all[i]
		a.Retired = clone(a.Retired)
		a.Tainted = clone(a.Tainted)
	}
	return all
}
