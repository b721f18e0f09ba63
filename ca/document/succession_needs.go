package document

import (
	"slices"
	"time"
)

// This file says when a rotation needs a new issuer, and who supplies it.

// ExternalSuccessor reports whether a rotation is in progress whose new issuer is under a root that has its key
// elsewhere. That issuer then comes from plugged-in files, a parent CA or an import.
func (s Succession) ExternalSuccessor() bool {
	r := s.Rotation
	if r == nil {
		return false
	}
	if r.Kind == KindIssuer {
		return slices.ContainsFunc(s.Authorities, func(a Authority) bool {
			return a.Kind == KindRoot && a.State == StateActive && !a.HasKey()
		})
	}
	root := s.Authorities.Get(KindRoot, r.ToRoot)
	return r.Reason == ReasonFiles || (root != nil && !root.HasKey())
}

// LacksSuccessor reports whether this server must create a rotation's new issuer: there is none, it is not yet valid,
// or it has waited for three quarters of its lifetime.
func (s Succession) LacksSuccessor(rotation string, now time.Time) bool {
	r := s.Rotation
	return r != nil && r.ID == rotation && !s.ExternalSuccessor() && s.needsNewSuccessor(now)
}

// AwaitsIssuer reports whether a rotation of the issuer under an external root needs a new issuer, for the same reasons
// as in LacksSuccessor. The next import supplies it.
func (s Succession) AwaitsIssuer(now time.Time) bool {
	r := s.Rotation
	return r != nil && r.Kind == KindIssuer && s.ExternalSuccessor() && s.needsNewSuccessor(now)
}

// AllowsRootRotation reports whether a root rotation can start: no rotation is in progress, or only one that waits for
// an issuer from the parent CA. That parent may have left the root, and would then never sign that issuer.
func (s Succession) AllowsRootRotation() bool {
	if s.Rotation == nil {
		return true
	}
	return s.Rotation.Kind == KindIssuer && s.ExternalSuccessor() && s.Successor() == nil
}

// needsNewSuccessor reports whether a rotation whose successor has not signed yet lacks a usable one. There must be a
// rotation in progress.
func (s Succession) needsNewSuccessor(now time.Time) bool {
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
