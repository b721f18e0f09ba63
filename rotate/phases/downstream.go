package phases

import (
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file has the state that a parent gives its downstream servers. follow.go has the side of those servers.

// ParentOf returns the roots and the rotation that downstream servers follow. The caller adds the CRLs.
func ParentOf(d *document.Document, td trust.Domain) (*document.Parent, error) {
	active, err := d.Active(td, document.KindRoot)
	if err != nil {
		return nil, err
	}
	s := d.Of(td)
	p := &document.Parent{Version: d.Version, Revision: s.Revision(), Active: active.ID, Former: s.Former}
	p.Readmitted = readmitted(s)
	p.CrossSigned = slices.Clone(s.CrossRecords().All())
	for a := range s.Authorities.OfKind(document.KindRoot) {
		cert, err := a.X509()
		if err != nil {
			return nil, err
		}
		signer, expiry := listedSigner(d, td, a)
		p.Roots = append(p.Roots, document.ParentRoot{
			ID: a.ID, Certificate: cert.Raw, Domain: a.DomainOf(d.CurrentDomain(td)).String(), SVIDKeyType: a.SVIDKeyType,
			Signer: signer, SignerExpiry: expiry,
		})
	}
	for _, key := range slices.Sorted(maps.Keys(s.Taints().Ever())) {
		if id, is := strings.CutPrefix(key, string(document.KindRoot)); is {
			p.Tainted = append(p.Tainted, id)
		}
	}
	// Every declaration of a compromise adds to the list, even one that found no new root to taint.
	for _, r := range s.Past {
		if r.Outcome == document.OutcomePreempted && r.Reason == document.ReasonCompromised && r.ToRoot == "" {
			p.Tainted = append(p.Tainted, "successor of rotation "+r.ID)
		}
	}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot && r.ToRoot != "" {
		p.Rotation = &document.ParentRotation{
			ID: r.ID, Reason: r.Reason, Phase: r.Phase, FromRoot: r.FromRoot, ToRoot: r.ToRoot, Deadline: r.Deadline,
			Forced: slices.ContainsFunc(r.Overrides, func(o document.Override) bool {
				return o.Gate == document.OverrideAll
			}),
		}
		goesBack := r.Reason == document.ReasonUndo || (r.Back && !r.Reason.Urgent())
		if goesBack { // a cluster that has to start its own way back would not hurry otherwise
			p.Rotation.Reason = document.ReasonNow
		}
		if portion, has := r.Portion(); has {
			p.Rotation.Portion = &portion
		}
	}
	return p, nil
}
