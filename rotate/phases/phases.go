package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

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
	changed = recordDelivery(in, s, gates) || changed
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

// skipAbsent stores the skip once it is due, and returns its event. It first lets a new phase settle, so that a
// rotation which waits for nobody records no skip.
func skipAbsent(in *phaseInput, s *document.DomainState, gates []Gate) []Action {
	r := in.rotation
	until := AbsentUntil(in.state, in.now)
	if until.IsZero() || in.now.Before(clock.Later(until, r.Since.Add(settleTime))) || leavesAbsent(r) {
		return nil
	}
	awaitsAbsent := func(g Gate) bool { return !g.Passed && (g.leavesBlocked || slices.Contains(gatesOfAbsent, g.Name)) }
	if !slices.ContainsFunc(gates, awaitsAbsent) {
		return nil
	}
	because := "the stolen key has been trusted for " + text.Duration(AbsentWait)
	s.Rotation.Overrides = append(s.Rotation.Overrides, document.Override{
		Gate: wait.AbsentConsumers.Gate(), Phase: r.Phase, Because: because, Actor: "policy", Time: overrideTime(r, in.now),
	})
	return []Action{newEvent(r, "%s; no longer waiting for %s", because, wait.AbsentConsumers)}
}

// gatesOfAbsent are the gates that may wait for absent consumers.
var gatesOfAbsent = []string{GateConsumers, GateStragglers, GateIssuers, GateVerifiers, GateSecrets}
