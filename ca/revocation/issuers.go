package revocation

import (
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// issuerSet tells which issuers a finished root rotation has removed. Their certificates need no CRL entry, because
// nothing trusts their root.
type issuerSet struct {
	rotated  time.Time // when the last root rotation finished; zero if none is known
	ids      []string  // of the document's issuers; empty if rotated is zero
	replaced string    // the last issuer under the root that this rotation removed
	// retiring is the running rotation that has removed its old root from the bundle; nil if none has.
	retiring *document.Rotation
	undone   document.Authorities // the issuers that it has kept for an undo

	restore    document.Import // the last one; zero if there was none
	rootsSince time.Time       // see oldestRoot; set only with restore
	// trusted tells, for each issuer that the restore lists, whether its root is one of the present ones.
	trusted map[string]bool
}

// issuersOf returns the issuerSet of a state. restore is the document's last restore, or nil.
func issuersOf(state *document.DomainState, restore *document.Import) (s issuerSet) {
	if state == nil {
		return s
	}
	if restore != nil {
		s.restore = *restore
		s.rootsSince = oldestRoot(state)
		s.trusted = map[string]bool{}
		for _, x := range restore.Issuers {
			s.trusted[x.ID] = s.trusted[x.ID] || state.Authorities.Get(document.KindRoot, x.Root) != nil
		}
	}
	if r := state.Rotation; r != nil && r.Kind == document.KindRoot && r.Phase == document.PhaseRetire {
		s.retiring = r
		if u := state.Undo; u != nil && u.Root == r.FromRoot {
			s.undone = u.Authorities
		}
	}
	i := slices.IndexFunc(state.Past, func(p document.PastRotation) bool {
		return p.Kind == document.KindRoot && p.Phase == document.PhaseRetire
	})
	if i < 0 {
		return s
	}
	s.rotated = state.Past[i].Ended
	s.replaced = state.Past[i].FromIssuer
	for a := range state.Authorities.OfKind(document.KindIssuer) {
		s.ids = append(s.ids, a.ID)
	}
	return s
}

// equal reports whether both count the same issuers as removed.
func (s *issuerSet) equal(o *issuerSet) bool {
	return s.rotated.Equal(o.rotated) && slices.Equal(s.ids, o.ids) && s.restore.Time.Equal(o.restore.Time) &&
		maps.Equal(s.trusted, o.trusted)
}

// removed reports whether the document lacks an issuer since a root rotation. Its certificates then need no room on the
// CRLs: either nothing trusts them, or no CRL can list them and withoutSigner reports that.
func (s *issuerSet) removed(issuer string) bool {
	return !s.rotated.IsZero() && issuer != "" && !slices.Contains(s.ids, issuer)
}

// underRetiringRoot reports whether a certificate is known to be under the root that the running rotation has removed.
// The document no longer has that root's issuers, but the rotation names the last one, and the new root signed nothing
// before the rotation started. That rule does not hold after a rollback, because the root that stays is then the one
// that signed before the start.
func (s *issuerSet) underRetiringRoot(issuer string, issued time.Time) bool {
	r := s.retiring
	if r == nil {
		return false
	}
	predatesNewRoot := !r.Back && issued.Before(r.Started) && !s.mayBeLost(issuer, issued)
	return issuer == r.FromIssuer || predatesNewRoot || s.undone.Get(document.KindIssuer, issuer) != nil
}

// underRemovedRoot reports whether a certificate is known to be under a root that a finished rotation has removed.
func (s *issuerSet) underRemovedRoot(issuer string, issued time.Time) bool {
	accountedFor := issuer == s.replaced || !s.mayBeLost(issuer, issued)
	return s.removed(issuer) && issued.Before(s.rotated) && accountedFor
}

// mayBeLost reports whether the last restore may have dropped a certificate's issuer, although its root is trusted.
// That is possible if the certificate was issued between the export and the restore, when a present root could already
// sign. For example, a CA that is restored to before the end of a rotation goes through it again, and ends under the
// same root with another issuer. The times matter only if no restore has recorded the issuer's root.
func (s *issuerSet) mayBeLost(issuer string, issued time.Time) bool {
	if trusted, known := s.trusted[issuer]; known {
		return trusted
	}
	undone := !issued.Before(s.restore.Exported) && !issued.After(s.restore.Time)
	return undone && !issued.Before(s.rootsSince)
}

// oldestRoot returns the time before which none of the present roots can have signed.
func oldestRoot(state *document.DomainState) time.Time {
	var times []time.Time
	for a := range state.Authorities.OfKind(document.KindRoot) {
		since := a.Created
		if !a.HasKey() { // it existed before this CA learned of it
			cert, err := a.X509()
			if err != nil {
				return time.Time{}
			}
			since = cert.NotBefore
		}
		times = append(times, since)
	}
	if len(times) == 0 {
		return time.Time{}
	}
	return slices.MinFunc(times, time.Time.Compare)
}
