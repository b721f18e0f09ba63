package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// This file has the changes that a rotation makes. Package rotate/phases decides when to make them.

// Taint records that an authority's key may be compromised. That applies to every certificate of the key. It also ends
// the undo of an earlier rotation.
func (s *DomainState) Taint(kind AuthorityKind, id string, now time.Time) {
	stolen := s.Authorities.Get(kind, id)
	if stolen == nil {
		return
	}
	s.endUndoAsStolen()
	cert, err := stolen.X509()
	hasStolenKey := func(a *Authority) bool { return a.ID == id || (err == nil && a.hasKeyOf(cert)) }
	for a := range s.Authorities.OfKind(kind) {
		if a.Tainted == nil && hasStolenKey(a) {
			a.Tainted = new(now.UTC().Truncate(time.Second))
		}
	}
}

// DropRoot removes a root and the issuers that no other root certifies, and increments the bundle generation.
func (s *DomainState) DropRoot(id string) {
	s.stopSecretIssuersUnder(id)
	s.keepUnderSigner(id)
	s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return a.RootID() == id })
	s.Followed = s.Followed.retiring(id)
	s.Generation++
}

// DropIssuer removes an issuer. If its key has an entry under both roots of a rotation, only the entry under the new
// root is removed. An issuer that has signed before, like the successor in an undo, is set back to retiring instead,
// because its leaves need its CRL.
func (s *DomainState) DropIssuer(id string) {
	underBothRoots := s.Succession().continues(id)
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
	s.Succession().EndHold(now)
	s.Past = append([]PastRotation{{Rotation: *s.Rotation, Ended: now.UTC(), Outcome: outcome}}, s.Past...)
	s.Past = s.Past.trimmed(s.Undo)
	s.Past[0].dropControls()
	s.Rotation = nil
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
	r.Delivered = time.Time{}
}

// Rotating returns the rotation in progress, or nil. Callers must not change it.
func (d *Document) Rotating(td trust.Domain) *Rotation { return d.OrEmpty(td).Rotation }

// AddCrossSigned records a cross-certificate. Beyond maxCrossSigned, it drops the oldest records whose new root has
// left the document.
func (s *DomainState) AddCrossSigned(c CrossSigned) {
	present := map[string]bool{}
	for a := range s.Keyed() {
		present[a.ID] = true
	}
	all := append(slices.Clip(s.CrossSigned), c)
	excess := len(s.CrossSigned) + 1 - maxCrossSigned
	s.CrossSigned = nil
	for _, x := range all {
		if excess > 0 && !present[x.Root] {
			excess--
			continue
		}
		s.CrossSigned = append(s.CrossSigned, x)
	}
}

// keepUnderSigner runs before a root is removed. If the root that cross-signed it stays, the removed root's leaves
// still verify, with the cross-certificate as an intermediate. Their issuers therefore move under the root that stays,
// and keep their CRLs.
func (s *DomainState) keepUnderSigner(root string) {
	c, cert := s.CrossRecords().of(root)
	if c == nil || s.Authorities.Get(KindRoot, c.Signer) == nil {
		return
	}
	for a := range s.Authorities.OfKind(KindIssuer) {
		if a.RootID() == root && a.State == StateRetiring {
			a.Root = c.Signer
			a.Chain += string(trust.EncodeCertificates(cert))
		}
	}
	aborted := s.Rotation != nil && s.Rotation.ToRoot == root && !s.Rotation.HasSigned()
	for _, x := range s.Downstream { // a cluster that is absent cannot send its entries again
		for i := range x.CRLs {
			if crl := &x.CRLs[i]; crl.Root == root && crl.Entries > 0 {
				crl.Root = c.Signer
				crl.Chain = append(slices.Clip(crl.Chain), cert.Raw)
				if aborted { // the cluster discards the issuer too, which must not look like a loss
					crl.Added = 0
				}
			}
		}
	}
}
