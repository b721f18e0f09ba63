package document

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A rotation's successor is the root or issuer that it leads to. This file adds successors to the document, and says
// when one is needed.

// Made is a new authority to add to the document: its certificate, intermediates and key.
type Made struct {
	Key         Key
	Certificate *x509.Certificate
	Chain       []*x509.Certificate
}

// AddSuccessors adds the current rotation's new root and issuer, either of which may be nil. They are prepared, and
// sign only CRLs until the rotation activates them. The bundle generation grows even for an issuer alone, because
// consumers must have its CRL before it signs.
func (d *Document) AddSuccessors(td trust.Domain, s *keys.Sealer, root, issuer *Made) error {
	state := d.State(td)
	r := state.Rotation
	if r == nil {
		return errors.New("no rotation is in progress")
	}
	secondRoot := root != nil && r.ToRoot != ""
	secondIssuer := issuer != nil && r.ToIssuer != ""
	if secondRoot || secondIssuer {
		return fmt.Errorf("rotation %s already has a successor", r.ID)
	}
	for _, m := range []*Made{root, issuer} {
		if m == nil {
			continue
		}
		if err := state.CheckUntainted(append([]*x509.Certificate{m.Certificate}, m.Chain...)...); err != nil {
			return err
		}
	}
	defer func() {
		if r.Phase == PhaseDistribute { // earlier acknowledgments did not include the successor
			r.Generation = state.Generation
			r.Version = d.Version
		}
	}()
	if root != nil {
		if err := d.add(td, KindRoot, StatePrepared, root.Key, s, root.Certificate); err != nil {
			return err
		}
		r.ToRoot = state.assignDomain(r)
	} else {
		state.Generation++
	}
	if issuer == nil {
		return nil
	}
	if err := d.add(td, KindIssuer, StatePrepared, issuer.Key, s, issuer.Certificate, issuer.Chain...); err != nil {
		return err
	}
	state.placeUnder(r.ToRoot)
	r.ToIssuer = state.assignDomain(r)
	return nil
}

// assignDomain sets the trust domain of the last added authority if the rotation is a migration, and returns its ID.
func (s *DomainState) assignDomain(r *Rotation) string {
	a := &s.Authorities[len(s.Authorities)-1]
	if r.Migration != nil {
		a.Domain = r.Migration.To
	}
	return a.ID
}

// ExternalSuccessor reports whether a rotation is in progress whose new issuer is under a root that has its key
// elsewhere. That issuer then comes from plugged-in files, a parent CA or an import.
func (s *DomainState) ExternalSuccessor() bool {
	r := s.Rotation
	if r == nil {
		return false
	}
	if r.Kind == KindIssuer {
		return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
			return a.Kind == KindRoot && a.State == StateActive && !a.HasKey()
		})
	}
	root := s.Get(KindRoot, r.ToRoot)
	return r.Reason == ReasonFiles || (root != nil && !root.HasKey())
}

// SupplySuccessor adds an issuer under the external root of the rotation in progress. Before the rotation's successor
// has signed, the new issuer replaces it. While the successor signs for a share of the identities, the new issuer
// becomes NextSecond.
func (d *Document) SupplySuccessor(td trust.Domain, s *keys.Sealer, issuer *Made) (*Authority, error) {
	state := d.State(td)
	r := state.Rotation
	chain := append([]*x509.Certificate{issuer.Certificate}, issuer.Chain...)
	if !state.ExternalSuccessor() || (r.HasSigned() && r.Phase != PhaseIssue) {
		return nil, errors.New("no rotation is waiting for an issuer")
	}
	if err := state.CheckUntainted(chain...); err != nil {
		return nil, err
	}
	if _, shared := r.Portion(); shared && state.find(KindIssuer, pki.ID(issuer.Certificate), r.FromRoot) != nil {
		return nil, fmt.Errorf("issuer %s already signs under the old root; both roots sign at once in this rotation, "+
			"so the new one needs an issuer with its own key", pki.ID(issuer.Certificate))
	}
	var err error
	if r.Phase == PhaseIssue {
		if next := state.NextSecond(); next != nil {
			state.DropIssuer(next.ID)
		}
		err = d.add(td, KindIssuer, StatePrepared, issuer.Key, s, issuer.Certificate, issuer.Chain...)
	} else {
		state.DropIssuer(r.ToIssuer)
		r.ToIssuer = ""
		err = d.AddSuccessors(td, s, nil, issuer)
	}
	if err != nil {
		return nil, err
	}
	state.placeUnder(r.ToRoot)
	added := &state.Authorities[len(state.Authorities)-1]
	if r.Kind == KindRoot && added.RootID() != r.ToRoot {
		return nil, fmt.Errorf("issuer %s is not under root %s, to which rotation %s leads", added.ID, r.ToRoot, r.ID)
	}
	added.Wanted = r.Phase == PhaseIssue
	return added, nil
}

// LacksSuccessor reports whether this server must create a rotation's new issuer: there is none, it is not yet valid,
// or it has waited for three quarters of its lifetime.
func (s *DomainState) LacksSuccessor(rotation string, now time.Time) bool {
	r := s.Rotation
	return r != nil && r.ID == rotation && !s.ExternalSuccessor() && s.needsNewSuccessor(now)
}

// AwaitsIssuer reports whether a rotation of the issuer under an external root needs a new issuer, for the same reasons
// as in LacksSuccessor. The next import supplies it.
func (s *DomainState) AwaitsIssuer(now time.Time) bool {
	r := s.Rotation
	return r != nil && r.Kind == KindIssuer && s.ExternalSuccessor() && s.needsNewSuccessor(now)
}

// AllowsRootRotation reports whether a root rotation can start: no rotation is in progress, or only one that waits for
// an issuer from the parent CA. That parent may have left the root, and would then never sign that issuer.
func (s *DomainState) AllowsRootRotation() bool {
	if s.Rotation == nil {
		return true
	}
	return s.Rotation.Kind == KindIssuer && s.ExternalSuccessor() && s.Successor() == nil
}

// needsNewSuccessor reports whether a rotation whose successor has not signed yet lacks a usable one. There must be a
// rotation in progress.
func (s *DomainState) needsNewSuccessor(now time.Time) bool {
	if s.Rotation.HasSigned() {
		return false
	}
	x := s.Successor()
	if x == nil {
		return true
	}
	begin, lifetime, err := x.Lifetime()
	if err != nil || x.State != StatePrepared {
		return false
	}
	tooOld := now.Sub(begin) > lifetime/4*3
	return tooOld || x.Postdated(now)
}

// Renewed updates FromIssuer or ToIssuer of the current rotation, after the issuer oldID was replaced by newID under
// the same root.
func (s *DomainState) Renewed(oldID, newID string) {
	renewal := s.Get(KindIssuer, newID)
	r := s.Rotation
	if r == nil || renewal == nil {
		return
	}
	switch replaced := s.issuerPreferring(oldID, renewal.RootID()); {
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

// SuccessorPath returns the certificates from the successor of a root rotation to its root, as far as they are known.
func (s *DomainState) SuccessorPath() (path []*x509.Certificate) {
	if issuer := s.Successor(); issuer != nil {
		path, _ = issuer.Path() // a chain that does not parse fails when the issuer is opened
	}
	if a := s.Get(KindRoot, s.Rotation.ToRoot); a != nil {
		if root, err := a.X509(); err == nil && !slices.ContainsFunc(path, root.Equal) {
			path = append(slices.Clip(path), root)
		}
	}
	return path
}
