package document

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// KeepExport copies into a restored document what must survive from the one that it replaces: taints, so that a
// compromised authority does not become usable again, the bundle key that agents have pinned, and what stops a
// credential from enrolling again. It returns a description of each item that it kept.
func KeepExport(restored, replaced *Document) (kept []string) {
	for _, name := range slices.Sorted(maps.Keys(restored.Domains)) {
		state, old := restored.Domains[name], replaced.Domains[name]
		if old == nil {
			continue
		}
		kept = append(kept, state.keepJWTTaints(old, restored.Version)...)
		tainted := everTainted(old)
		for i := range state.Authorities {
			a := &state.Authorities[i]
			if since := tainted[string(a.Kind)+a.ID]; since != nil && a.Tainted == nil {
				a.Tainted, state.TaintedAt = since, restored.Version
				state.taintJWTKeys(*since)
				kept = append(kept, fmt.Sprintf("the taint of %s %s, set at %s: rotate it",
					a.Kind, a.ID, text.Time(*since)))
			}
		}
		if state.BundleKey == nil && old.BundleKey != nil {
			state.BundleKey = old.BundleKey
			kept = append(kept, "the bundle key "+trust.KeyFingerprint(old.BundleKey.Public))
		}
	}
	return append(kept, restored.keepRefusals(replaced)...)
}

// everTainted returns when each authority was tainted, by kind and ID. It includes those that a compromise rotation has
// removed.
func everTainted(s *DomainState) map[string]*time.Time {
	all := s.Tainted()
	rotations := s.Past
	if s.Rotation != nil { // in retire, its predecessor has already left the authorities
		rotations = append([]PastRotation{{Rotation: *s.Rotation}}, rotations...)
	}
	for i := range rotations {
		r := &rotations[i]
		root, issuer := string(KindRoot), string(KindIssuer)
		var keys []string
		switch {
		case r.Outcome == OutcomePreempted:
			keys = []string{root + r.FromRoot, issuer + r.FromIssuer, root + r.ToRoot, issuer + r.ToIssuer}
		case r.Reason == ReasonCompromised && !r.Back:
			keys = []string{root + r.FromRoot, issuer + r.FromIssuer}
		}
		for _, key := range keys {
			if all[key] == nil {
				all[key] = &r.Started
			}
		}
	}
	return all
}
