package phases

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// transition moves a rotation between its phases. It decides by the input's document, and changes the state that a
// method is given. Next passes the state of a clone, and an admin command that of the document itself.
type transition struct {
	key      trust.Domain
	doc      *document.Document
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time
	leafTTL  time.Duration
	undoFor  time.Duration

	status *replicaStatus
}

func newTransition(in *phaseInput) *transition {
	return &transition{
		key: in.key, doc: in.doc, state: in.state, rotation: in.rotation, now: in.now, leafTTL: in.evidence.LeafTTL,
		undoFor: in.evidence.UndoFor, status: newReplicaStatus(in),
	}
}

// nextPhase moves to the next phase. s is the trust domain's state in the document to be stored.
func (t *transition) nextPhase(s *document.DomainState) Action {
	r := s.Rotation
	switch r.Phase {
	case document.PhasePrepare:
		beginPhase(t.doc, r, document.PhaseDistribute, t.now)
		r.Generation = s.Generation
		return newEvent(t.rotation, "the successor is prepared, and distributed with generation %d",
			s.Generation)
	case document.PhaseDistribute:
		if m := r.Migration; m != nil {
			beginPhase(t.doc, r, document.PhaseIssue, t.now)
			return newEvent(t.rotation, "all consumers trust both domains; issuer %s now signs for %s of %s",
				r.ToIssuer, describeShare(r), m.To)
		} else if r.Partial != nil {
			beginPhase(t.doc, r, document.PhaseIssue, t.now)
			return newEvent(t.rotation, "all consumers trust both roots; issuer %s now signs for %s",
				r.ToIssuer, describeShare(r))
		}
		return t.activate(s)
	case document.PhaseIssue:
		return t.activate(s)
	case document.PhaseActivate:
		t.boundEarlierLeaves(r)
		if catchingUp(r) {
			r.Deadline = time.Time{}
		}
		beginPhase(t.doc, r, document.PhaseReissue, t.now)
		return newEvent(t.rotation, "every server signs with issuer %s; replacing the previous issuer's certificates",
			r.ToIssuer)
	case document.PhaseReissue:
		if r.Kind == document.KindIssuer {
			return t.finish(s)
		}
		t.retire(s)
		return newEvent(t.rotation,
			"no consumer presents a certificate under root %s any more; removing it from the bundle in generation %d",
			r.FromRoot, s.Generation)
	}
	return t.finish(s)
}

// retire removes the old roots from the bundle, and completes a migration's change of name.
func (t *transition) retire(s *document.DomainState) {
	r := s.Rotation
	t.keepForUndo(s)
	for _, id := range s.Succession().LeavingRoots() {
		s.DropRoot(id)
	}
	if m := r.Migration; m != nil && !r.Back {
		if to, err := trust.ParseDomain(m.To); err == nil { // validated when the migration started
			s.Become(t.key, to)
		}
	} else if m != nil {
		keepFormer(s, t.key, m)
	}
	beginPhase(t.doc, r, document.PhaseRetire, t.now)
	r.Generation = s.Generation
}

// activate makes the successor the only signer.
func (t *transition) activate(s *document.DomainState) Action {
	r := s.Rotation
	if r.Kind == document.KindRoot {
		s.Authorities.Activate(document.KindRoot, r.ToRoot, t.now)
	}
	s.Authorities.Activate(document.KindIssuer, r.ToIssuer, t.now)
	beginPhase(t.doc, r, document.PhaseActivate, t.now)
	return newEvent(t.rotation, "all consumers trust the successor; issuer %s now signs", r.ToIssuer)
}

// finish ends the rotation, and moves it to the past ones.
func (t *transition) finish(s *document.DomainState) Action {
	outcome := document.OutcomeDone
	if t.rotation.Back {
		outcome = document.OutcomeRolledBack
	}
	s.EndRotation(outcome, t.now)
	return newEvent(t.rotation, "%s", outcome)
}

// unpause ends any pause. If the predecessor has signed during it, the replicas must show again that they have stopped.
func (t *transition) unpause(s *document.DomainState) {
	r := s.Rotation
	if r.Held && (r.Phase == document.PhaseActivate || r.Phase == document.PhaseReissue) {
		beginPhase(t.doc, r, document.PhaseActivate, t.now)
	}
	s.Succession().EndHold(t.now)
	r.Paused = nil
	r.PausedBy = ""
}

// escalate turns a rotation whose successor already signs into one for a compromised predecessor.
func (t *transition) escalate(q Request) error {
	s := t.state
	r := t.rotation
	now := t.now
	switch {
	case r.Phase == document.PhaseRetire:
		return fmt.Errorf("%s has already removed root %s from the bundle", describe(r), r.FromRoot)
	case r.Migration != nil || r.Back:
		return fmt.Errorf("%s cannot continue as a rotation for a compromised key; name another new root", describe(r))
	}
	t.doc.RecordTheft(t.key, r, q.Kind)
	giveUpKeys(s, r, q.Kind, now)
	r.ID = q.ID
	r.Reason = q.Reason
	r.Actor = q.Actor
	t.unpause(s)
	if q.Deadline > 0 {
		r.Deadline = now.Add(q.Deadline).UTC()
	}
	return nil
}

// keepForUndo copies the old root and its issuers to the state's Undo, just before they are removed. A rollback leaves
// an earlier rotation's undo as it was.
func (t *transition) keepForUndo(s *document.DomainState) {
	r := s.Rotation
	switch u := s.Undo; {
	case !r.Back || r.Migration != nil:
		s.Undo = nil
	case u != nil && u.Root == r.FromRoot: // an undo is rolled back; a later one needs the CRLs of what it has signed
		s.KeepForUndo(u.Until)
		s.Undo.Rotation = u.Rotation
	}
	tainted := slices.ContainsFunc(s.Authorities, func(a document.Authority) bool { return a.Tainted != nil })
	if WhyNoUndo(r, t.undoFor) == "" && !tainted {
		s.KeepForUndo(t.now.Add(t.undoFor))
	}
}

// extendNotBefore keeps Rotation.NotBefore ahead of the clock while the predecessor signs, even during a pause.
// Replicas that are cut off from the store cap their leaves at that time, and the wait gate keeps the old root until
// then. It moves when half of the window is left, so that the document rarely changes and capped leaves still have a
// useful lifetime.
func (t *transition) extendNotBefore(s *document.DomainState) bool {
	w := signingWindow(t.leafTTL)
	predecessorSigns := !t.rotation.HasSigned() || t.rotation.Phase == document.PhaseIssue || s.Rotation.Held
	if t.rotation.Kind != document.KindRoot || !predecessorSigns || t.rotation.NotBefore.Sub(t.now) >= w/2 {
		return false
	}
	s.Rotation.NotBefore = t.now.Add(w).UTC()
	return true
}

// restartPhase makes distribute require new evidence if the bundle changed during the phase, as when plugged-in files
// add an issuer after its root. It reports whether it did.
func (t *transition) restartPhase(s *document.DomainState) bool {
	if t.rotation.Phase != document.PhaseDistribute || s.Generation == t.rotation.Generation {
		return false
	}
	s.Rotation.Generation = s.Generation
	s.Rotation.Version = t.doc.Version
	s.Rotation.Spread = time.Time{}
	return true
}

// boundEarlierLeaves sets Rotation.NotBefore to when the last leaf with the old chain expires, if the rotation keeps a
// key. It is called when activate finishes, so the replicas' announced maximum covers everything that they signed with
// the old chain.
func (t *transition) boundEarlierLeaves(r *document.Rotation) {
	if !keepsKey(t.state) {
		return
	}
	until := t.now
	for _, l := range t.doc.Logs {
		n := t.status.record(l.Replica)
		switch {
		case l.DeclaredDead != nil: // it may be cut off, and still sign
			until = clock.Later(until, r.NotBefore)
			if n != nil {
				until = clock.Later(until, n.Evidence.MaxNotAfter)
			}
		case n == nil || n.Acknowledged < t.rotation.Version || n.Evidence.MaxNotAfter.IsZero(): // after an override
			until = clock.Later(until, clock.Later(r.NotBefore, t.now.Add(t.status.longestLeaf())))
		default:
			until = clock.Later(until, n.Evidence.MaxNotAfter)
		}
	}
	r.NotBefore = until.UTC()
}

// beginPhase starts a phase at the document version that is being written, which invalidates all earlier evidence and
// overrides.
func beginPhase(d *document.Document, r *document.Rotation, p document.Phase, now time.Time) {
	r.Phase = p
	r.Version = d.Version
	r.Since = now.UTC()
	r.Generation = 0
	r.Spread = time.Time{}
	r.Delivered = time.Time{}
	for _, o := range r.Overrides {
		if !o.Time.Before(r.Since) { // stamped by a clock that is ahead; it must not apply to this phase
			r.Since = o.Time.Add(time.Nanosecond)
		}
	}
}
