package phases

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file has the steps that are specific to a compromised key. To taint an authority is to mark it as compromised
// for good.

// giveUpKeys taints the predecessor of r: its issuer, and also its root if stolen is KindRoot. It also gives up the
// keys that were stored beside the stolen one: the retiring issuers under a generated root, the JWT keys and the keys
// of pending requests. It must run for a repeated declaration too: the predecessor is already tainted then, but the
// other keys may be new.
func giveUpKeys(s *document.DomainState, r *document.Rotation, stolen document.AuthorityKind, now time.Time) {
	if stolen == document.KindRoot {
		s.Taint(document.KindRoot, r.FromRoot, now)
	}
	s.Taint(document.KindIssuer, r.FromIssuer, now)
	if root := s.Authorities.Get(document.KindRoot, r.FromRoot); root != nil && root.HasKey() {
		for _, a := range s.Authorities { // the stolen one may be retired, or stem from a rotation that was rolled back
			if a.Kind == document.KindIssuer && a.State == document.StateRetiring && a.RootID() == root.ID {
				s.Taint(a.Kind, a.ID, now)
			}
		}
	}
	for _, k := range s.JWTKeys.Published() {
		s.TaintJWTKey(k.ID, now)
	}
	s.Downstream.TaintJWTKeys()
	s.DropRequests(nil)
}

// preempt cancels the rotation in progress, if any, so that one for a compromised key can start. The active issuer
// keeps signing.
//
// The successor's keys were stored beside the stolen one, so they are not kept either. A successor that has signed
// nothing is dropped. Otherwise both sides are tainted, and stay trusted until their certificates are replaced.
func preempt(d *document.Document, td trust.Domain, now time.Time) {
	s := d.Of(td)
	r := s.Rotation
	if r == nil {
		return
	}
	defer s.EndRotation(document.OutcomePreempted, now)
	if !r.HasSigned() {
		external := s.Succession().ExternalSuccessor()
		dropSuccessor(s)
		if external { // its key was never here, so the record of this rotation must not taint it
			r.ToRoot = ""
		}
		return
	}
	key, _ := d.LineageKey(td)
	for i := range s.Authorities {
		a := &s.Authorities[i]
		if a.Kind == document.KindIssuer || a.ID == r.FromRoot || a.ID == r.ToRoot {
			s.Taint(a.Kind, a.ID, now)
		}
		switch {
		case a.State == document.StatePrepared: // a migration's successor signs in this state
			s.Authorities.Retire(a.Kind, a.ID, now)
		case a.State == document.StateActive && a.Kind == document.KindRoot:
			s.Become(key, a.DomainOf(s.CurrentDomain(key)))
		}
	}
	if m := r.Migration; m != nil { // certificates of the other trust domain are still valid
		keepFormer(s, key, m)
		s.Generation++
	}
}

// Retire removes a compromised root from the bundle without waiting for any gate. Consumers that do not have the new
// root and a certificate under it fail until they do.
func Retire(d *document.Document, td trust.Domain, actor, because string, now time.Time) error {
	s, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	switch {
	case because == "" || len(because) > maxBecause:
		return fmt.Errorf("the reason has %d bytes; it must have 1 to %d", len(because), maxBecause)
	case r.Reason != document.ReasonCompromised:
		return fmt.Errorf("%s is not for a compromised key; if one is stolen, first run %s",
			describe(r), advice.StolenRootOrIssuer)
	case r.Phase == document.PhaseRetire:
		return fmt.Errorf("root %s is already removed", r.FromRoot)
	}
	in := newPhaseInput(d, td, Evidence{}, now)
	successor := newSuccessorGate(in)
	if problems := successor.evaluate().Waiting; len(problems) > 0 {
		return fmt.Errorf("root %s has no replacement: %s", r.FromRoot, problems[0])
	}
	if s.Authorities.Get(document.KindIssuer, r.ToIssuer) == nil { // prepare does not wait for an external root's issuer
		return fmt.Errorf("root %s has no replacement: %s", r.FromRoot, successor.awaitedIssuer())
	}
	r.Overrides = append(r.Overrides, document.Override{
		Gate: document.OverrideAll, Phase: r.Phase, Because: because, Actor: actor, Time: overrideTime(r, now),
	})
	step := newTransition(in)
	step.unpause(s)
	step.activate(s)
	step.retire(s)
	return nil
}
