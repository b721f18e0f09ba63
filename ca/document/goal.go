package document

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
)

// Goal is what a phase's gate requires of each consumer: to trust a bundle generation, or to stop using some issuers.
// The zero Goal requires nothing.
type Goal struct {
	// Generation is the lowest bundle generation that the consumer and everything it serves must have acknowledged, or
	// 0.
	Generation uint64
	// Leave holds sorted issuer IDs. Each of the consumer's leaves from them must have expired, or have an acknowledged
	// replacement.
	Leave []string
	// Shown marks a goal that is informational: no gate waits for it, and it may last for weeks. Consumers that have
	// not reached it are only displayed.
	Shown bool

	// The fields below follow from the phase, like Shown. Equal ignores them, and they are not stored.

	// Live is set in root rotations. They wait for a live client that has not renewed, even after its certificate has
	// expired.
	Live bool
	// Urgent is set while a stolen root is still trusted. Live clients are then remembered for the last phase, but
	// are not waited for beyond their expiry.
	Urgent bool
	// Planned is set if the rotation also waits for what agents report about their programs. A rotation for a
	// compromised key does not, nor does one that has a deadline. Switching is set while a planned rotation distributes
	// a new root.
	Planned, Switching bool
	// Compromised is set in every phase of a rotation for a compromised key. Replicas then report each step at once.
	Compromised bool
	// From is the trust domain that a migration leaves, from the phase issue on.
	From string
	// PinnedOnly narrows the goal to clients that ask for From by name: they must hold the new name before the old
	// one is refused.
	PinnedOnly bool
}

// Equal reports whether two goals require the same.
func (g Goal) Equal(o Goal) bool {
	return g.Generation == o.Generation && slices.Equal(g.Leave, o.Leave)
}

// IsZero reports whether a goal requires nothing.
func (g Goal) IsZero() bool { return g.Generation == 0 && len(g.Leave) == 0 }

// Goal returns what the current rotation requires of consumers.
func (s Succession) Goal() (g Goal) {
	r := s.Rotation
	if r == nil {
		return g
	}
	switch r.Phase {
	case PhaseDistribute, PhaseRetire:
		g.Generation = r.Generation
	case PhaseIssue, PhaseReissue:
		g.Leave = s.Leaving()
	}
	if m := r.Migration; m != nil && r.HasSigned() {
		g.From = m.From
	}
	portion, _ := r.Portion()
	// In the phase issue the goal is only informational until the successor's share is 100%.
	g.PinnedOnly = r.Phase == PhaseIssue && portion.Share >= 100
	g.Shown = r.Phase == PhaseIssue && !g.PinnedOnly
	g.Live = r.Kind == KindRoot && !g.Shown
	g.Compromised = r.Reason == ReasonCompromised
	g.Urgent = g.Compromised && r.Phase != PhaseRetire
	g.Planned = !g.Compromised && r.Deadline.IsZero() && r.Phase != PhaseRetire
	g.Switching = g.Planned && r.Kind == KindRoot && r.Phase == PhaseDistribute && r.Reason != ReasonUndo
	return g
}

// Leaving returns the sorted IDs of the issuers that the current rotation replaces, or nil without a rotation. It
// omits a key that keeps signing under the new root; see KeepsIssuerKey.
func (s Succession) Leaving() []string {
	r := s.Rotation
	if r == nil {
		return nil
	}
	var all []string
	roots := s.LeavingRoots()
	for a := range s.Authorities.OfKind(KindIssuer) {
		replaced := a.ID == r.FromIssuer || slices.Contains(roots, a.RootID())
		if replaced && !s.continues(a.ID) {
			all = append(all, a.ID)
		}
	}
	return collect.Distinct(all)
}

// LeavingRoots returns the IDs of the roots that the current rotation removes: its predecessor, and the tainted roots
// of any rotation that it preempted.
func (s Succession) LeavingRoots() []string {
	r := s.Rotation
	if r == nil || r.FromRoot == "" {
		return nil
	}
	ids := []string{r.FromRoot}
	for a := range s.Authorities.OfKind(KindRoot) {
		if a.Tainted != nil && a.ID != r.FromRoot && a.ID != r.ToRoot {
			ids = append(ids, a.ID)
		}
	}
	return ids
}

// hurriedIssuers returns the issuers whose certificates the rotation wants replaced at once. There are none while
// failures have paused it.
func (s Succession) hurriedIssuers() []string {
	switch r := s.Rotation; {
	case r == nil || r.PausedFor() != "":
		return nil
	case !r.Reason.Urgent() && !r.Back: // a rollback is always urgent
		return nil
	case r.Phase == PhaseReissue || r.Phase == PhaseIssue:
		return s.Leaving()
	// After a gate was overridden, certificates of the removed issuer may still be in use.
	case r.Phase == PhaseRetire && len(r.Overrides) > 0 && !s.continues(r.FromIssuer):
		return []string{r.FromIssuer}
	}
	return nil
}
