package document

import (
	"crypto/x509"
	"slices"
	"time"
)

// Succession tells how the rotation in progress relates the authorities: which of them it replaces, and by which. It
// is valid until the state gets another rotation or list of authorities.
type Succession struct {
	Rotation    *Rotation // nil if none is in progress
	Authorities Authorities
}

// Predecessor returns the issuer that the rotation in progress replaces, or nil. If a compromised issuer was renewed
// under the old root, Predecessor returns its replacement for as long as that is active.
func (s Succession) Predecessor() *Authority {
	r := s.Rotation
	if r == nil {
		return nil
	}
	if r.Reason == ReasonCompromised {
		if a := s.Authorities.activeUnder(r.FromRoot); a != nil {
			return a
		}
	}
	return s.Authorities.issuerPreferring(r.FromIssuer, r.FromRoot)
}

// Successor returns the issuer that the rotation in progress leads to, or nil.
func (s Succession) Successor() *Authority {
	r := s.Rotation
	if r == nil {
		return nil
	}
	if x := s.Authorities.issuerPreferring(r.ToIssuer, r.ToRoot); x != nil || !r.HasSigned() {
		return x
	}
	// Once the new root signs, any active issuer under it will do, even if the one that the rotation names is gone.
	return s.Authorities.activeUnder(r.ToRoot)
}

// Second returns the issuer that signs alongside the active one in the phase issue, or nil.
func (s Succession) Second() *Authority {
	r := s.Rotation
	if r == nil || r.Phase != PhaseIssue {
		return nil
	}
	if _, has := r.Portion(); !has {
		return nil
	}
	return s.Successor()
}

// NextSecond returns the prepared successor of Second, or nil.
func (s Succession) NextSecond() *Authority {
	second := s.Second()
	return s.Authorities.findIssuer(StatePrepared, func(a *Authority) bool {
		return second != nil && a.ID != second.ID && a.RootID() == s.Rotation.ToRoot
	})
}

// isSuccessor reports whether an issuer is the rotation's target, or is the renewal of a migration's second issuer.
func (s Succession) isSuccessor(a *Authority) bool {
	r := s.Rotation
	// Of a key that has an entry under both roots, only the entry under the new root is the successor.
	if r == nil || (s.continues(a.ID) && a.RootID() != r.ToRoot) {
		return false
	}
	return a.ID == r.ToIssuer || (s.Second() != nil && a.RootID() == r.ToRoot)
}

// IssuerUnder returns the issuer that signs under a root, or will once the rotation to it has got that far. It returns
// nil if there is none.
func (s Succession) IssuerUnder(root string) *Authority {
	if x := s.Successor(); x != nil && s.Rotation.Kind == KindRoot && s.Rotation.ToRoot == root {
		return x
	}
	return s.Authorities.activeUnder(root)
}

// continues reports whether an issuer's key also has an entry under the new root of the rotation in progress.
func (s Succession) continues(id string) bool {
	r := s.Rotation
	return r != nil && r.ToRoot != "" && s.Authorities.find(KindIssuer, id, r.ToRoot) != nil
}

// KeepsIssuerKey reports whether an issuer's key moves from a root that the rotation in progress removes to the new
// root, and its old certificate does not verify under the new root. Its earlier leaves were sent with that old
// certificate. Consumers report a leaf by its issuer's key, so no evidence shows when they have the new chain.
func (s Succession) KeepsIssuerKey() bool {
	leaving := s.LeavingRoots()
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
		if a.Kind != KindIssuer || !slices.Contains(leaving, a.RootID()) || !s.continues(a.ID) {
			return false
		}
		cert, err := a.X509()
		return err != nil || !s.Authorities.leadsTo([]*x509.Certificate{cert}, s.Rotation.ToRoot)
	})
}

// KeepsRootKey reports whether the new root of the rotation in progress has the same key as the old root. Verifiers
// that ignore key identifiers then accept the old leaves under the new root.
func (s Succession) KeepsRootKey() bool {
	r := s.Rotation
	if r == nil {
		return false
	}
	from := s.Authorities.Get(KindRoot, r.FromRoot)
	to := s.Authorities.Get(KindRoot, r.ToRoot)
	if from == nil || to == nil {
		return false
	}
	cert, err := to.X509()
	return err == nil && from.hasKeyOf(cert)
}

// SuccessorPath returns the certificates from the successor of a root rotation to its root, as far as they are known.
func (s Succession) SuccessorPath() (path []*x509.Certificate) {
	if issuer := s.Successor(); issuer != nil {
		path, _ = issuer.Path() // a chain that does not parse fails when the issuer is opened
	}
	if a := s.Authorities.Get(KindRoot, s.Rotation.ToRoot); a != nil {
		if root, err := a.X509(); err == nil && !slices.ContainsFunc(path, root.Equal) {
			path = append(slices.Clip(path), root)
		}
	}
	return path
}

// LastSigned returns the latest time at which an issuer may have signed a leaf: now, unless it is retired. The
// predecessor of a held rotation signs although it is retired. Older versions did not store Retired; they retired an
// issuer when they created the next.
func (s Succession) LastSigned(x *Authority) time.Time {
	switch {
	case x.State != StateRetiring, s.Rotation != nil && s.Rotation.Held && x.ID == s.Rotation.FromIssuer:
		return time.Now()
	case x.Retired != nil:
		return *x.Retired
	}
	for next := range s.Authorities.OfKind(KindIssuer) {
		if next.State != StatePrepared && next.Created.After(x.Created) {
			return next.Created // authorities are in order of creation
		}
	}
	return time.Now()
}

// RootUsedSince reports whether an issuer under the root may have signed a certificate after t.
func (s Succession) RootUsedSince(root string, t time.Time) bool {
	return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
		// An issuer whose root is unknown could be under any root.
		under := a.RootID() == root || s.Authorities.Get(KindRoot, a.RootID()) == nil
		if a.Kind != KindIssuer || !under {
			return false
		}
		return a.State != StateRetiring || s.LastSigned(&a).After(t)
	})
}

// Renewed updates FromIssuer or ToIssuer of the current rotation, after the issuer oldID was replaced by newID under
// the same root.
func (s Succession) Renewed(oldID, newID string) {
	renewal := s.Authorities.Get(KindIssuer, newID)
	r := s.Rotation
	if r == nil || renewal == nil {
		return
	}
	switch replaced := s.Authorities.issuerPreferring(oldID, renewal.RootID()); {
	case replaced != nil && replaced.RootID() != renewal.RootID(): // under another root, so not a renewal
	// A key under both roots is both FromIssuer and ToIssuer. The root of its renewal then decides which is meant.
	case oldID == r.FromIssuer && (oldID != r.ToIssuer || renewal.RootID() != r.ToRoot):
		if r.Reason != ReasonCompromised { // otherwise FromIssuer is the lasting record of the stolen key
			r.FromIssuer = newID
		}
	case oldID == r.ToIssuer:
		r.ToIssuer = newID
	}
}

// EndHold clears Rotation.Held, so that the predecessor stops signing. If the flag was set, it records that the
// predecessor has signed until now.
func (s Succession) EndHold(now time.Time) {
	if x := s.Predecessor(); s.Rotation.Held && x != nil && x.State == StateRetiring {
		x.Retired = new(now.UTC().Truncate(time.Second))
	}
	s.Rotation.Held = false
}
