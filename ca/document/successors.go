package document

import (
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// A rotation's successor is the root or issuer that it leads to. This file adds successors to the document.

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
		if err := state.Taints().CheckUntainted(append([]*x509.Certificate{m.Certificate}, m.Chain...)...); err != nil {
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
		r.ToRoot = state.Authorities.assignDomain(r)
	} else {
		state.Generation++
	}
	if issuer == nil {
		return nil
	}
	if err := d.add(td, KindIssuer, StatePrepared, issuer.Key, s, issuer.Certificate, issuer.Chain...); err != nil {
		return err
	}
	state.Authorities.placeUnder(r.ToRoot)
	r.ToIssuer = state.Authorities.assignDomain(r)
	return nil
}

// SupplySuccessor adds an issuer under the external root of the rotation in progress. Before the rotation's successor
// has signed, the new issuer replaces it. While the successor signs for a share of the identities, the new issuer
// becomes NextSecond.
func (d *Document) SupplySuccessor(td trust.Domain, s *keys.Sealer, issuer *Made) (*Authority, error) {
	state := d.State(td)
	r := state.Rotation
	chain := append([]*x509.Certificate{issuer.Certificate}, issuer.Chain...)
	if !state.Succession().ExternalSuccessor() || (r.HasSigned() && r.Phase != PhaseIssue) {
		return nil, errors.New("no rotation is waiting for an issuer")
	}
	if err := state.Taints().CheckUntainted(chain...); err != nil {
		return nil, err
	}
	_, shared := r.Portion()
	if shared && state.Authorities.find(KindIssuer, pki.ID(issuer.Certificate), r.FromRoot) != nil {
		return nil, fmt.Errorf("issuer %s already signs under the old root; both roots sign at once in this rotation, "+
			"so the new one needs an issuer with its own key", pki.ID(issuer.Certificate))
	}
	var err error
	if r.Phase == PhaseIssue {
		if next := state.Succession().NextSecond(); next != nil {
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
	state.Authorities.placeUnder(r.ToRoot)
	added := &state.Authorities[len(state.Authorities)-1]
	if r.Kind == KindRoot && added.RootID() != r.ToRoot {
		return nil, fmt.Errorf("issuer %s is not under root %s, to which rotation %s leads", added.ID, r.ToRoot, r.ID)
	}
	added.Wanted = r.Phase == PhaseIssue
	return added, nil
}
