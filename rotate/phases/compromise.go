package phases

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file has the steps that are specific to a compromised key. To taint an authority is to mark it as compromised
// for good.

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

// giveUpKeys taints the predecessor of r: its issuer, and also its root if stolen is KindRoot. It also gives up the
// keys that were stored beside the stolen one: the issuers of Secrets, the retiring issuers under a generated root,
// the JWT keys and the keys of pending requests. It must run for a repeated declaration too: the predecessor is already
// tainted then, but the other keys may be new.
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
	for _, a := range s.Authorities {
		if a.State == document.StateSecrets && a.RootID() == r.FromRoot {
			s.Taint(a.Kind, a.ID, now)
		}
	}
	for _, k := range s.JWTKeys.Published() {
		s.TaintJWTKey(k.ID, now)
	}
	s.Downstream.TaintJWTKeys()
	s.DropRequests(nil)
}
