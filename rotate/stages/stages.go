package stages

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/publish"
)

// Evidence is what is known beside the document.
type Evidence struct {
	// Notes of all replicas, the own one included, the newest known of each, also of those that were declared dead.
	Notes []board.Note
	// Floor is how long those need who read roots and cannot acknowledge them (decision D3); 0: there are none.
	Floor time.Duration
	// Unpublished says what they read and does not have the roots of the document yet, as far as the driver knows: the floor counts from when
	// nothing is.
	Unpublished []string
	// LeafTTL is the longest life of a leaf in any profile.
	LeafTTL time.Duration
	// Files are the IDs of the roots in plugged-in files, where a rotation comes from those.
	Files []string
	// Holders returns the roots of Linkerd proxies, or an error if they are not known. Nil if no proxies are served.
	Holders func() ([]publish.Holder, error)
	// ReissueTime is how long agents are given to replace all their SVIDs in an urgent rotation.
	ReissueTime time.Duration
}

// Action is something to do beside the change of the document.
type Action struct {
	Make  *Make  // nil: nothing is to be made
	Event string // for the log and the audit log; empty: nothing to tell
}

// Make asks for the successor's keys and certificates. They enter the document prepared, in one change.
type Make struct {
	Root  bool   // a root, and an issuer under it
	Under string // else an issuer under this root
}

const (
	// skew is how far clocks may differ.
	clockSkew = 5 * time.Second
	// settled is how long after a replica was declared dead it may have taken itself for alive, and its last note may be on its way.
	deadGrace = 30 * time.Second
	// maxWindow bounds window.
	maxSigningWindow = time.Hour
)

// window is how long a leaf may live from now on that a replica signs without knowing how the rotation stands (decision D4).
func signingWindow(leafTTL time.Duration) time.Duration {
	if leafTTL <= 0 {
		return maxSigningWindow
	}
	return min(leafTTL, maxSigningWindow)
}

// Next returns the document in which the rotation of a trust domain has gone on, by one step at most, and what is to be done beside. It
// returns d itself if nothing changes, and never changes d. The version of d is the one under which the result is to be stored.
//
// Whatever it decides can be lost: it decides the same again. Evidence may be old, since what a note vouches for stays true.
func Next(d *document.Document, td trust.Domain, e Evidence, now time.Time) (*document.Document, []Action) {
	v := newView(d, td, e, now)
	if v == nil {
		return d, nil
	}
	next := d.Clone()
	s := next.Of(td)
	changed := v.extendNotBefore(s)
	if v.r.Paused != nil {
		return pick(changed, next, d), nil
	}
	if v.r.Phase == document.PhasePrepare && v.r.Reason != document.ReasonFiles && v.lacksSuccessor() {
		m := Make{Root: v.r.Kind == document.KindRoot}
		if root := v.active(document.KindRoot); !m.Root && root != nil {
			m.Under = root.ID
		}
		return pick(changed, next, d), []Action{{Make: &m}}
	}
	if v.restartPhase(s) {
		return next, nil // its gates begin anew
	}
	var events []Action
	gates := v.gates()
	if overrides := v.expiryOverrides(gates); overrides != nil {
		s.Rotation.Overrides = append(s.Rotation.Overrides, overrides...)
		events = append(events, v.event(
			"the active issuer expires soon; activating its successor without evidence that all consumers have "+
				"its CRL"))
		changed = true
		for i := range gates {
			gates[i].Passed = gates[i].Passed || Risk(v.r.Phase, gates[i].Name) != ""
		}
	}
	if v.overdue(gates) {
		events = append(events, v.skipGates(s, gates)...)
	}
	if allPassed(gates) {
		events = append(events, v.nextPhase(next, s))
		return next, events
	}
	return pick(v.recordSpread(s, gates) || changed, next, d), events
}

func pick(changed bool, next, d *document.Document) *document.Document {
	if changed {
		return next
	}
	return d
}

func allPassed(gates []Gate) bool {
	for _, g := range gates {
		if !g.Passed {
			return false
		}
	}
	return true
}

// view is a rotation under way, and what is known of it.
type view struct {
	key  trust.Domain // of the line
	d    *document.Document
	s    *document.DomainState
	r    *document.Rotation
	e    Evidence
	goal document.Goal
	now  time.Time
}

// look returns nil while there is no rotation.
func newView(d *document.Document, td trust.Domain, e Evidence, now time.Time) *view {
	s := d.Of(td)
	if s == nil || s.Rotation == nil {
		return nil
	}
	key, _ := d.Line(td)
	return &view{key, d, s, s.Rotation, e, s.Goal(), now}
}

func (v *view) event(format string, args ...any) Action {
	return Action{Event: fmt.Sprintf("%s: ", describe(v.r)) + fmt.Sprintf(format, args...)}
}

// mindTime moves the earliest time at which the predecessor's root may leave ahead, while the predecessor signs. Once half of the
// window is left, so that the document changes seldom and a replica that is cut off can sign leaves of a useful life.
func (v *view) extendNotBefore(s *document.DomainState) bool {
	w := signingWindow(v.e.LeafTTL)
	predecessorSigns := v.r.Phase == document.PhasePrepare || v.r.Phase == document.PhaseDistribute || v.r.Phase == document.PhaseIssue
	if v.r.Kind != document.KindRoot || !predecessorSigns || v.r.NotBefore.Sub(v.now) >= w/2 {
		return false
	}
	s.Rotation.NotBefore = v.now.Add(w).UTC()
	return true
}

// noteSpread notes when each replica has the phase's document. Until then readers may have been given the roots of before.
func (v *view) recordSpread(s *document.DomainState, gates []Gate) bool {
	if v.r.Phase != document.PhaseDistribute || v.e.Floor <= 0 || !v.r.Spread.IsZero() || len(v.e.Unpublished) > 0 {
		return false
	}
	for _, g := range gates {
		if g.Name == GateReplicas && g.Passed {
			s.Rotation.Spread = v.now.UTC()
			return true
		}
	}
	return false
}

// follow is for what enters the bundle while it is distributed already: the issuer that plugged-in files bring after their root.
func (v *view) restartPhase(s *document.DomainState) bool {
	if v.r.Phase != document.PhaseDistribute || s.Generation == v.r.Generation {
		return false
	}
	s.Rotation.Generation, s.Rotation.Version, s.Rotation.Spread = s.Generation, v.d.Version, time.Time{}
	return true
}

// endsSoon overrides the gates of an issuer's rotation whose predecessor is about to end: to sign nothing at all is worse than leaves
// which some do not take before they have the CRL.
func (v *view) expiryOverrides(gates []Gate) (overrides []document.Override) {
	from := v.s.Get(document.KindIssuer, v.r.FromIssuer)
	if v.r.Kind != document.KindIssuer || v.r.Phase != document.PhaseDistribute || from == nil || v.lacksSuccessor() {
		return nil
	}
	begin, lifetime, err := from.Life()
	expiry := begin.Add(lifetime)
	if err != nil || expiry.Sub(v.now) >= min(v.e.LeafTTL, lifetime/6) {
		return nil
	}
	for _, g := range gates {
		if !g.Passed && Risk(v.r.Phase, g.Name) != "" {
			overrides = append(overrides, document.Override{Gate: g.Name, Phase: v.r.Phase, Because: "the active issuer expires at " + expiry.UTC().Format(time.RFC3339), Actor: "policy", Time: v.overrideTime()})
		}
	}
	return overrides
}

// stamp is the time of an override, never before the phase began, whatever clock says so.
func (v *view) overrideTime() time.Time {
	if v.now.Before(v.r.Since) {
		return v.r.Since
	}
	return v.now.UTC()
}

// step goes to the next phase: next is the document to be stored, s its part of the trust domain.
func (v *view) nextPhase(next *document.Document, s *document.DomainState) Action {
	r := s.Rotation
	switch r.Phase {
	case document.PhasePrepare:
		v.beginPhase(r, document.PhaseDistribute)
		r.Generation = s.Generation
		return v.event("the successor is prepared, and distributed with generation %d", s.Generation)
	case document.PhaseDistribute:
		if m := r.Migration; m != nil {
			v.beginPhase(r, document.PhaseIssue)
			return v.event("all consumers trust both domains; issuer %s now signs for %s of %s",
				r.ToIssuer, describeShare(m), m.To)
		}
		return v.activate(s)
	case document.PhaseIssue:
		return v.activate(s)
	case document.PhaseActivate:
		v.beginPhase(r, document.PhaseReissue)
		return v.event("every server signs with issuer %s; replacing the previous issuer's certificates", r.ToIssuer)
	case document.PhaseReissue:
		if r.Kind == document.KindIssuer {
			return v.finish(s)
		}
		v.retire(s)
		return v.event(
			"no consumer presents a certificate under root %s any more; removing it from the bundle in generation "+
				"%d", r.FromRoot, s.Generation)
	}
	return v.finish(s)
}

// retire removes the old roots from the bundle.
func (v *view) retire(s *document.DomainState) {
	r := s.Rotation
	for _, id := range s.LeavingRoots() {
		s.DropRoot(id)
	}
	if m := r.Migration; m != nil && !r.Back {
		if to, err := trust.ParseDomain(m.To); err == nil { // it was checked when it came
			s.Become(v.key, to)
		}
	}
	v.beginPhase(r, document.PhaseRetire)
	r.Generation = s.Generation
}

// activate has the successor sign, and nobody else.
func (v *view) activate(s *document.DomainState) Action {
	r := s.Rotation
	if r.Kind == document.KindRoot {
		s.Activate(document.KindRoot, r.ToRoot, v.now)
	}
	s.Activate(document.KindIssuer, r.ToIssuer, v.now)
	v.beginPhase(r, document.PhaseActivate)
	return v.event("all consumers trust the successor; issuer %s now signs", r.ToIssuer)
}

// begin begins a phase with the document that is made.
func (v *view) beginPhase(r *document.Rotation, p document.Phase) {
	r.Phase, r.Version, r.Since, r.Generation, r.Spread = p, v.d.Version, v.now.UTC(), 0, time.Time{}
	for _, o := range r.Overrides {
		if !o.Time.Before(r.Since) { // by a clock that is ahead: it was for the phase before
			r.Since = o.Time.Add(time.Nanosecond)
		}
	}
}

func (v *view) finish(s *document.DomainState) Action {
	outcome := OutcomeDone
	if v.r.Back {
		outcome = OutcomeRolledBack
	}
	s.EndRotation(outcome, v.now)
	return v.event("%s", outcome)
}

// How rotations end.
const (
	OutcomeDone       = "done"
	OutcomeAborted    = "aborted"
	OutcomeRolledBack = "rolled back"
)
