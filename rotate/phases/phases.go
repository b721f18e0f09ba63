package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Action is a side effect that the caller of Next must perform.
type Action struct {
	Make  *Make  // nil if nothing is to be created
	Event string // for the server log and the audit log; may be empty
}

// Make requests the successor's keys and certificates. The caller adds them to the document as prepared, in one change.
type Make struct {
	Root  bool   // create a root and an issuer under it
	Under string // otherwise, create an issuer under the root with this ID
}

const (
	// clockSkew is the assumed maximum difference between clocks.
	clockSkew = 5 * time.Second
	// deadGrace is how long a replica that was declared dead may still consider itself live, and its last status record
	// may still arrive.
	deadGrace        = 30 * time.Second
	maxSigningWindow = time.Hour
)

// signingWindow is the longest lifetime of a leaf that a replica signs without knowing the rotation's current state
// (decision D4).
func signingWindow(leafTTL time.Duration) time.Duration {
	if leafTTL <= 0 {
		return maxSigningWindow
	}
	return min(leafTTL, maxSigningWindow)
}

// Next advances a trust domain's rotation by at most one step, and returns the new document and the side effects to
// perform. It never modifies d, and returns d itself if nothing changes. d.Version must be the version under which the
// result will be stored.
//
// Next is deterministic, so a result that is lost in a crash is computed again. Status records may be old, because one
// that covers the phase stays valid.
func Next(d *document.Document, td trust.Domain, e Evidence, now time.Time) (*document.Document, []Action) {
	in := newPhaseInput(d, td, e, now)
	if in == nil {
		return d, nil
	}
	next := d.Clone()
	s := next.Of(td)
	step := newTransition(in)
	changed := step.extendNotBefore(s)
	if events := newFailureRule(in).apply(s); events != nil {
		return next, events
	}
	if in.rotation.Paused != nil {
		return pick(changed, next, d), nil
	}
	preparing := in.rotation.Phase == document.PhasePrepare
	if preparing && !in.state.Succession().ExternalSuccessor() && lacksSuccessor(in.state) {
		m := Make{Root: in.rotation.Kind == document.KindRoot}
		if root := activeAuthority(in.state, document.KindRoot); !m.Root && root != nil {
			m.Under = root.ID
		}
		return pick(changed, next, d), []Action{{Make: &m}}
	}
	if step.restartPhase(s) {
		return next, nil // the gates need evidence for the new version
	}
	var events []Action
	gates := gatesOf(in)
	if overrides := newExpiryRule(in).overrides(gates); overrides != nil {
		s.Rotation.Overrides = append(s.Rotation.Overrides, overrides...)
		events = append(events, newEvent(in.rotation,
			"%s; activating its successor without evidence that all consumers can verify it", overrides[0].Because))
		changed = true
		for i := range gates {
			gates[i].Passed = gates[i].Passed || Risk(in.rotation.Phase, gates[i].Name) != ""
		}
	}
	if deadline := newDeadlineRule(in); deadline.overdue(gates) {
		events = append(events, deadline.skipGates(s, gates)...)
	}
	if skipped := skipAbsent(in, s, gates); skipped != nil {
		events = append(events, skipped...)
		changed = true
	}
	if allPassed(gates) {
		events = append(events, step.nextPhase(s))
		return next, events
	}
	return pick(newReadersGate(in).recordSpread(s, gates) || changed, next, d), events
}

// pick returns next if it was changed, and otherwise d, which is how Next shows that there is nothing to store.
func pick(changed bool, next, d *document.Document) *document.Document {
	if changed {
		return next
	}
	return d
}

func allPassed(gates []Gate) bool {
	return !slices.ContainsFunc(gates, func(g Gate) bool { return !g.Passed })
}

func newEvent(r *document.Rotation, format string, args ...any) Action {
	return Action{Event: describe(r) + ": " + fmt.Sprintf(format, args...)}
}

// activeAuthority returns the active authority of a kind, or nil.
func activeAuthority(s *document.DomainState, kind document.AuthorityKind) *document.Authority {
	for i := range s.Authorities {
		if a := &s.Authorities[i]; a.Kind == kind && a.State == document.StateActive {
			return a
		}
	}
	return nil
}
