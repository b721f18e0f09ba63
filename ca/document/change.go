package document

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// This file has the changes that a rotation makes. Package rotate/phases decides when to make them.

// Activate makes an authority the active one of its kind and retires the previous one. It returns false if the
// authority is missing, or tainted and not already active.
func (s *DomainState) Activate(kind AuthorityKind, id string, now time.Time) bool {
	next := s.Get(kind, id)
	// An issuer's key may have an entry under each root of a rotation. The entry under the active root is the one to
	// activate, because a rotation activates the root first.
	for _, root := range s.Authorities {
		if kind == KindIssuer && root.Kind == KindRoot && root.State == StateActive {
			next = cmp.Or(s.find(kind, id, root.ID), next)
		}
	}
	if next == nil || (next.Tainted != nil && next.State != StateActive) {
		return false
	}
	for a := range s.OfKind(kind) {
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
func (s *DomainState) Retire(kind AuthorityKind, id string, now time.Time) {
	if a := s.Get(kind, id); a != nil && a.State != StateRetiring {
		a.State = StateRetiring
		a.Retired = new(now.UTC().Truncate(time.Second))
		a.Wanted = false
	}
}

// Taint records that an authority's key may be compromised. That applies to every certificate of the key. It also ends
// the undo of an earlier rotation.
func (s *DomainState) Taint(kind AuthorityKind, id string, now time.Time) {
	stolen := s.Get(kind, id)
	if stolen == nil {
		return
	}
	s.endUndoAsStolen()
	cert, err := stolen.X509()
	hasStolenKey := func(a *Authority) bool { return a.ID == id || (err == nil && a.hasKeyOf(cert)) }
	for a := range s.OfKind(kind) {
		if a.Tainted == nil && hasStolenKey(a) {
			a.Tainted = new(now.UTC().Truncate(time.Second))
		}
	}
}

// DropRoot removes a root and the issuers that no other root certifies, and increments the bundle generation.
func (s *DomainState) DropRoot(id string) {
	s.keepUnderSigner(id)
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return a.RootID() == id })
	s.Followed = s.Followed.retiring(id)
	s.Generation++
}

// DropIssuer removes an issuer. If its key has an entry under both roots of a rotation, only the entry under the new
// root is removed. An issuer that has signed before, like the successor in an undo, is set back to retiring instead,
// because its leaves need its CRL.
func (s *DomainState) DropIssuer(id string) {
	underBothRoots := s.continues(id)
	isTarget := func(a *Authority) bool {
		return a.Kind == KindIssuer && a.ID == id && (!underBothRoots || a.RootID() == s.Rotation.ToRoot)
	}
	for i := range s.Authorities {
		if a := &s.Authorities[i]; isTarget(a) && a.Retired != nil {
			a.State = StateRetiring
		}
	}
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return isTarget(&a) && a.Retired == nil })
}

// EndRotation moves the current rotation to Past.
func (s *DomainState) EndRotation(outcome string, now time.Time) {
	if s.Rotation == nil {
		return
	}
	s.EndHold(now)
	s.Past = append([]PastRotation{{Rotation: *s.Rotation, Ended: now.UTC(), Outcome: outcome}}, s.Past...)
	s.trimPast()
	s.Past[0].dropControls()
	s.Rotation = nil
}

// EndHold clears Rotation.Held, so that the predecessor stops signing. If the flag was set, it records that the
// predecessor has signed until now.
func (s *DomainState) EndHold(now time.Time) {
	if x := s.Predecessor(); s.Rotation.Held && x != nil && x.State == StateRetiring {
		x.Retired = new(now.UTC().Truncate(time.Second))
	}
	s.Rotation.Held = false
}

// dropControls clears the fields that apply only while a rotation runs.
func (r *Rotation) dropControls() {
	r.Deadline = time.Time{}
	r.Partial = nil
	r.Held = false
}

// reissue adapts the state of a restored document to its new version. It drops what may have become invalid since the
// backup, and restarts the gates of the rotation's phase, because earlier acknowledgments may refer to a different
// version history.
func (s *DomainState) reissue(version uint64, now time.Time) {
	s.NextBundleKey = nil         // it may have been activated or deleted after the backup
	s.Undo = nil                  // a compromise or an admin may have ended it after the backup
	for i := range s.Downstream { // so every cluster must confirm the restored revocations
		s.Downstream[i].Changed = version
	}
	r := s.Rotation
	if r == nil {
		return
	}
	r.Version = version
	if r.Generation != 0 {
		r.Generation = s.Generation
	}
	if now = now.UTC(); now.After(r.Since) {
		r.Since = now
	}
	r.Spread = time.Time{}
}

// Clone returns a deep copy. Byte slices are shared, because they are never changed in place.
func (d *Document) Clone() *Document {
	n := *d
	n.Logs = slices.Clone(d.Logs)
	n.Before = slices.Clone(d.Before)
	for i := range n.Logs {
		n.Logs[i].DeclaredDead = clone(n.Logs[i].DeclaredDead)
	}
	n.Leader = clone(d.Leader)
	n.Imported = clone(d.Imported)
	n.Federated = cloneMap(d.Federated, clone)
	n.unshareEnrollment()
	n.Registrations = cloneMap(d.Registrations, (*Registration).clone)
	n.Rows = d.Rows.clone()
	n.Domains = cloneMap(d.Domains, (*DomainState).clone)
	return &n
}

func (s *DomainState) clone() *DomainState {
	if s == nil {
		return nil
	}
	n := *s
	n.Authorities = cloneAuthorities(s.Authorities)
	n.DownstreamIssuers = slices.Clone(s.DownstreamIssuers)
	n.Undo = s.Undo.clone()
	n.CrossSigned = slices.Clone(s.CrossSigned)
	n.Revocations = slices.Clone(s.Revocations)
	for i := range n.Revocations {
		r := &n.Revocations[i]
		r.IssuedBefore = clone(r.IssuedBefore)
		r.Restored = clone(r.Restored)
		r.Until = clone(r.Until)
	}
	n.AdminCertificates = slices.Clone(s.AdminCertificates)
	n.Downstream = slices.Clone(s.Downstream)
	for i := range n.Downstream {
		n.Downstream[i].unshare()
	}
	n.Parent = clone(s.Parent)
	if n.Parent != nil {
		n.Parent.unshare()
	}
	n.Former = slices.Clone(s.Former)
	n.JWTKeys = cloneJWTKeys(s.JWTKeys)
	n.Followed = clone(s.Followed)
	if n.Followed != nil {
		f := n.Followed
		f.Roots = slices.Clone(f.Roots)
		f.JWTKeys = slices.Clone(f.JWTKeys)
		f.Ours = maps.Clone(f.Ours)
		f.Retired = slices.Clone(f.Retired)
	}
	n.Requested = clone(s.Requested)
	n.CRL = clone(s.CRL)
	n.BundleKey = clone(s.BundleKey)
	n.NextBundleKey = clone(s.NextBundleKey)
	n.Recovered = clone(s.Recovered)
	if n.Recovered != nil {
		n.Recovered.Logs = slices.Clone(n.Recovered.Logs)
	}
	n.RequestedNext = clone(s.RequestedNext)
	n.Credential = clone(s.Credential)
	n.Rotation = clone(s.Rotation)
	if n.Rotation != nil {
		n.Rotation.unshare()
	}
	n.Past = slices.Clone(s.Past)
	for i := range n.Past {
		n.Past[i].unshare()
		n.Past[i].Exposed = slices.Clone(n.Past[i].Exposed)
		n.Past[i].Readmitted = slices.Clone(n.Past[i].Readmitted)
	}
	return &n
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

// unshare turns a shallow copy into a deep one, by cloning what its pointers and slices refer to.
func (r *Rotation) unshare() {
	r.Paused = clone(r.Paused)
	r.Overrides = slices.Clone(r.Overrides)
	r.Migration = r.Migration.Clone()
	r.Theft = clone(r.Theft)
	r.Partial = r.Partial.clone()
}

// clone returns a pointer to a shallow copy of *p, or nil if p is nil.
func clone[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

func cloneMap[T any](m map[string]*T, clone func(*T) *T) map[string]*T {
	n := maps.Clone(m)
	for key, v := range n {
		if v != nil {
			n[key] = clone(v)
		}
	}
	return n
}

// Rotating returns the rotation in progress, or nil. Callers must not change it.
func (d *Document) Rotating(td trust.Domain) *Rotation { return d.OrEmpty(td).Rotation }
