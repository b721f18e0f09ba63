package phases

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file has the admin commands. Each either modifies d, which the caller then stores, or returns an error and
// leaves d unchanged.

// Start starts a rotation.
//
// For a compromised key, it preempts any rotation or migration in progress and taints the predecessor at once. A
// compromised issuer also replaces its root: verifiers check only leaves against CRLs, so removing the root is the only
// way to make them reject the issuer (decision D6).
func Start(d *document.Document, td trust.Domain, q Request, now time.Time) error {
	if err := q.check(); err != nil {
		return err
	}
	root, err := d.Active(td, document.KindRoot)
	if err != nil {
		return err
	}
	issuer, err := d.Active(td, document.KindIssuer)
	if err != nil {
		return err
	}
	s := d.Of(td)
	compromised := q.Reason == document.ReasonCompromised
	takesOver := q.takesOver(s.Rotation)
	if err := q.checkUncertified(s, root, issuer); err != nil {
		return err
	}
	// The rotation in progress can give way in three cases: the request names the same new root (takesOver), it only
	// waits for an issuer from the parent CA and the request replaces the root (yields), or the request takes it back
	// (reverses).
	yields := s.Rotation != nil && q.Kind == document.KindRoot && s.Succession().AllowsRootRotation()
	reverses := s.Rotation != nil && s.Rotation.ID == q.Reverses && s.Rotation.Phase == document.PhaseRetire
	switch p := d.Prepared(td); {
	case takesOver && !s.Succession().ExternalSuccessor():
		return fmt.Errorf("root %s was generated here, so its key is stored beside the compromised one; use "+
			"`--new-root generate`, or name an external root", s.Rotation.ToRoot)
	case takesOver && s.Rotation.HasSigned():
		err := newTransition(newPhaseInput(d, td, Evidence{}, now)).escalate(q)
		if err == nil && s.Rotation.Phase == document.PhaseIssue { // a tainted issuer keeps no share
			newTransition(newPhaseInput(d, td, Evidence{}, now)).activate(s)
		}
		return err
	// None of the following refusals applies: begin preempts whatever is in progress.
	case compromised:
	case s.Rotation != nil && !takesOver && !yields && !reverses:
		return inProgressError(s.Rotation)
	case q.Kind == document.KindIssuer && !root.HasKey() && !q.Parented:
		return fmt.Errorf("the key of root %s is kept elsewhere, so this server cannot create an issuer", root.ID)
	case p != nil && p.Wanted:
		return fmt.Errorf(
			"issuer %s, from an import or a parent, is waiting to be activated; try again once it is active", p.ID)
	}
	if q.Root != nil {
		if err := q.checkNewRoot(s, root, now); err != nil {
			return err
		}
	}
	next := d.Clone() // d stays unchanged after an error
	if takesOver || yields {
		dropSuccessor(next.Of(td))
		next.Of(td).EndRotation(document.OutcomeAborted, now)
	}
	if reverses {
		next.Of(td).EndRotation(document.OutcomeDone, now)
	}
	if err := begin(next, td, q, now); err != nil {
		return err
	}
	*s = *next.Of(td)
	return nil
}

// begin puts a validated rotation into the document.
func begin(d *document.Document, td trust.Domain, q Request, now time.Time) (err error) {
	s := d.Of(td)
	root, _ := d.Active(td, document.KindRoot)
	issuer, _ := d.Active(td, document.KindIssuer)
	r := &document.Rotation{
		ID: q.ID, Kind: q.Kind, Reason: q.Reason, Actor: q.Actor, FromIssuer: issuer.ID, Started: now.UTC(),
		Phase: document.PhasePrepare, Since: now.UTC(), Version: d.Version,
	}
	if q.Migrate != nil {
		r.Migration, err = newMigration(d, td, *q.Migrate)
		if err != nil {
			return err
		}
	}
	if p := q.Partial; p != nil {
		if err := widen(r, p.Share, p.Namespaces); err != nil {
			return err
		}
	}
	if q.Kind == document.KindRoot || q.Reason == document.ReasonCompromised {
		r.Kind = document.KindRoot
		r.FromRoot = root.ID
	}
	if q.Reason == document.ReasonCompromised {
		d.RecordTheft(td, r, q.Kind)
		preempt(d, td, now)
		giveUpKeys(s, r, q.Kind, now)
	}
	if q.Deadline > 0 {
		r.Deadline = now.Add(q.Deadline).UTC()
	}
	if q.Force {
		r.Overrides = []document.Override{{
			Gate: GateChain, Phase: document.PhaseDistribute, Because: "started with --force", Actor: q.Actor,
			Time: r.Since,
		}}
	}
	s.Rotation = r
	d.DropPrepared(td) // a prepared issuer has never signed
	switch {
	case q.Reason == document.ReasonUndo:
		s.Reinstate(now)
	case q.Root != nil:
		return addExternalRoot(d, td, q.Root, now)
	}
	return nil
}

// Pause holds a rotation in its current phase. Servers and consumers keep working towards that phase's goal.
func Pause(d *document.Document, td trust.Domain, actor string, now time.Time) error {
	_, r, err := currentRotation(d, td, actor)
	switch {
	case err != nil:
		return err
	case r.Paused != nil:
		return fmt.Errorf("rotation %s was already paused by %s", r.ID, r.PausedBy)
	}
	r.Paused = new(now.UTC())
	r.PausedBy = actor
	return nil
}

// Resume continues a paused rotation.
func Resume(d *document.Document, td trust.Domain, actor string, now time.Time) error {
	s, r, err := currentRotation(d, td, actor)
	switch {
	case err != nil:
		return err
	case r.Paused == nil:
		return fmt.Errorf("rotation %s is not paused", r.ID)
	}
	newTransition(newPhaseInput(d, td, Evidence{}, now)).unpause(s)
	return nil
}

// Abort cancels a rotation whose successor has not signed yet, and removes the successor from the document. If the
// successor was in the bundle, the bundle gets a new generation. A rotation from a backup is rolled back instead.
func Abort(d *document.Document, td trust.Domain, actor string, now time.Time) error {
	s, r, err := currentRotation(d, td, actor)
	switch {
	case err != nil:
		return err
	case r.HasSigned():
		return fmt.Errorf("%s is in phase %s, and the new issuer has already signed; use `%s rollback`",
			describe(r), r.Phase, commandName(r))
	}
	if err := checkUntainted(s, r.FromRoot, r.FromIssuer); err != nil {
		return err
	}
	restored := d.Imported != nil && r.Started.Before(d.Imported.Time)
	if restored && r.Phase == document.PhaseDistribute && s.Succession().Successor() != nil {
		if err := checkPredecessor(s, now); err != nil {
			return err
		}
		turnBack(d, s, now) // the successor may have signed after the backup
		return nil
	}
	dropSuccessor(s)
	s.EndRotation(document.OutcomeAborted, now)
	return nil
}

// Rollback makes the predecessor sign again, which is safe until retire because all consumers still trust it. The
// rotation continues from activate with the two sides swapped, so the successor's certificates are replaced at once,
// before its root is removed. If the successor has not signed yet, Rollback is the same as Abort.
func Rollback(d *document.Document, td trust.Domain, actor string, now time.Time) error {
	s, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	switch r.Phase {
	case document.PhasePrepare, document.PhaseDistribute:
		return Abort(d, td, actor, now)
	case document.PhaseIssue, document.PhaseActivate, document.PhaseReissue:
	default:
		return fmt.Errorf("rotation %s is in phase %s, and the old root is no longer trusted; start another rotation",
			r.ID, r.Phase)
	}
	err = cmp.Or(checkPredecessor(s, now), checkReversible(r), checkUntainted(s, r.FromRoot, r.FromIssuer))
	if err != nil {
		return err
	}
	turnBack(d, s, now)
	return nil
}

// checkPredecessor returns an error if the predecessor of the rotation in progress cannot sign.
func checkPredecessor(s *document.DomainState, now time.Time) error {
	r := s.Rotation
	root := s.Authorities.Get(document.KindRoot, r.FromRoot)
	issuer := s.Succession().Predecessor()
	gone := func(a *document.Authority) bool { return a == nil || a.Expired(now) }
	switch {
	case gone(issuer) || (r.Kind == document.KindRoot && gone(root)):
		return fmt.Errorf(
			"issuer %s or its root has expired or was removed, and cannot sign again; start another rotation "+
				"after this one", r.FromIssuer)
	case !issuer.HasKey() && issuer.State != document.StateActive:
		return fmt.Errorf("the key of issuer %s is no longer available, so it cannot sign again; if it was plugged "+
			"in, restore its files on one server first", r.FromIssuer)
	}
	return nil
}

// turnBack swaps the sides of the rotation in progress, and continues it from activate.
func turnBack(d *document.Document, s *document.DomainState, now time.Time) {
	r := s.Rotation
	at := now.UTC().Truncate(time.Second)
	for _, a := range []*document.Authority{s.Authorities.Get(document.KindRoot, r.ToRoot), s.Succession().Successor()} {
		if a != nil && a.State == document.StatePrepared { // it has signed for a share, or before a restore
			a.State = document.StateRetiring
			a.Retired = &at
		}
	}
	if m := r.Migration; m != nil {
		r.Migration = m.Clone()
		r.Migration.From = m.To
		r.Migration.To = m.From
	}
	issuer := s.Succession().Predecessor()
	s.Authorities.Activate(document.KindRoot, r.FromRoot, now)
	s.Authorities.Activate(document.KindIssuer, issuer.ID, now)
	r.FromRoot, r.ToRoot = r.ToRoot, r.FromRoot
	r.FromIssuer, r.ToIssuer = r.ToIssuer, r.FromIssuer
	r.Back = !r.Back
	r.Paused = nil
	r.PausedBy = ""
	r.Held = false
	beginPhase(d, r, document.PhaseActivate, now)
}

// checkUntainted returns an error if the root or the issuer is tainted. Abort and Rollback call it, because they leave
// the predecessor signing (decision D6).
func checkUntainted(s *document.DomainState, root, issuer string) error {
	get := s.Authorities.Get
	for _, a := range []*document.Authority{get(document.KindRoot, root), get(document.KindIssuer, issuer)} {
		if a != nil && a.Tainted != nil {
			return fmt.Errorf("%s %s has been tainted since %s and must not sign again; the rotation has to finish",
				a.Kind, a.ID, text.Time(*a.Tainted))
		}
	}
	if s.Taints().Ever()[string(document.KindIssuer)+issuer] != nil { // its entry may be gone, but Envoy would accept it
		return fmt.Errorf("issuer %s is tainted, so its root must be removed; the rotation has to finish", issuer)
	}
	return nil
}

// Override records an admin's decision to pass a gate of the current phase without evidence; see Risk. It also
// records a wait.Skip, which lasts for the rest of the rotation.
func Override(d *document.Document, td trust.Domain, o document.Override, now time.Time) error {
	_, r, err := currentRotation(d, td, o.Actor)
	if err != nil {
		return err
	}
	skips := r.Skips()
	skip, isSkip := wait.SkipOf(o.Gate)
	switch {
	case o.Because == "" || len(o.Because) > maxBecause:
		return fmt.Errorf("the reason has %d bytes; it must have 1 to %d", len(o.Because), maxBecause)
	case isSkip && !skip.Valid():
		return fmt.Errorf("cannot skip %.100q; `%s status` prints the command for each consumer", skip, commandName(r))
	case isSkip && slices.Contains(skips, skip):
		return fmt.Errorf("rotation %s already skips %s", r.ID, skip)
	case isSkip && len(skips) >= maxOverrides:
		return fmt.Errorf("rotation %s has reached the limit of %d skips; override the gate instead", r.ID, len(skips))
	case isSkip: // a valid skip; the remaining cases are for gates
	case Risk(r.Phase, o.Gate) == "":
		return fmt.Errorf("phase %s has no gate %.40q that can be overridden", r.Phase, o.Gate)
	case isOverridden(r, o.Gate):
		return fmt.Errorf("gate %s is already overridden", o.Gate)
	case len(r.Overrides)-len(skips) >= maxOverrides:
		return fmt.Errorf("rotation %s has reached the limit of %d overrides", r.ID, maxOverrides)
	}
	o.Phase = r.Phase
	o.Time = overrideTime(r, now)
	r.Overrides = append(r.Overrides, o)
	return nil
}

// Undo starts a rotation, with the given ID, back to the root that the last one removed. It does not wait for that
// rotation's last phase, nor for an issuer rotation, because it replaces the issuer anyway.
func Undo(d *document.Document, td trust.Domain, actor, id string, now time.Time) error {
	if err := checkActor(actor); err != nil {
		return err
	}
	if _, err := Undoable(d, td, now); err != nil {
		return err
	}
	s := d.Of(td)
	if r := s.Rotation; r != nil && !r.HasSigned() {
		dropSuccessor(s)
		s.EndRotation(document.OutcomeAborted, now)
	}
	s.EndRotation(document.OutcomeDone, now)
	return begin(d, td, Request{Kind: document.KindRoot, Reason: document.ReasonUndo, Actor: actor, ID: id}, now)
}

// Retire removes a compromised root from the bundle without waiting for any gate. Consumers that do not have the new
// root and a certificate under it fail until they do.
func Retire(d *document.Document, td trust.Domain, actor, because string, now time.Time) error {
	s, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	switch {
	case because == "" || len(because) > maxBecause:
		return fmt.Errorf("the reason has %d bytes; it must have 1 to %d", len(because), maxBecause)
	case r.Reason != document.ReasonCompromised:
		return fmt.Errorf("%s is not for a compromised key; if one is stolen, first run %s",
			describe(r), advice.StolenRootOrIssuer)
	case r.Phase == document.PhaseRetire:
		return fmt.Errorf("root %s is already removed", r.FromRoot)
	}
	in := newPhaseInput(d, td, Evidence{}, now)
	successor := newSuccessorGate(in)
	if problems := successor.evaluate().Waiting; len(problems) > 0 {
		return fmt.Errorf("root %s has no replacement: %s", r.FromRoot, problems[0])
	}
	if s.Authorities.Get(document.KindIssuer, r.ToIssuer) == nil { // prepare does not wait for an external root's issuer
		return fmt.Errorf("root %s has no replacement: %s", r.FromRoot, successor.awaitedIssuer())
	}
	r.Overrides = append(r.Overrides, document.Override{
		Gate: document.OverrideAll, Phase: r.Phase, Because: because, Actor: actor, Time: overrideTime(r, now),
	})
	step := newTransition(in)
	step.unpause(s)
	step.activate(s)
	step.retire(s)
	return nil
}
