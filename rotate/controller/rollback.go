package controller

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
)

// Rollbacks takes back a rotation or migration that has already removed its old root, by starting a new one in the
// other direction. That is a late rollback. An earlier one turns the rotation around, with phases.Rollback. It is safe
// for concurrent use.
type Rollbacks struct {
	config  *Config
	planner *planner.Planner
	starter *Starter
	writer  *auditedWriter
}

// rollBackLate starts the rotation or migration that reverses an earlier one.
func (rb *Rollbacks) rollBackLate(
	ctx context.Context, actor string, s *document.DomainState, p *document.PastRotation,
) error {
	refuse := func(why string) error {
		if u := s.Undo; u != nil {
			why += fmt.Sprintf(". `chancery rotate rollback --rotation %s` returns to the root that an earlier "+
				"rotation removed", u.Rotation)
		}
		return fmt.Errorf("rotation %s cannot be rolled back: %s", p.ID, why)
	}
	switch {
	case p.Reason == document.ReasonCompromised:
		return refuse("the key that it replaced is tainted")
	case p.Back || p.Reason == document.ReasonUndo || isReverse(s, p):
		return refuse("it is itself a way back")
	case p.Outcome != document.OutcomeDone:
		return refuse("it was " + p.Outcome)
	case p.Kind == document.KindIssuer:
		return refuse("it has finished, and has changed only the issuer")
	case p.Migration != nil:
		return rb.migrateBack(ctx, actor, p)
	}
	return rb.undo(ctx, actor, p.ID)
}

// migrateBack starts the reverse of a migration. The earlier trust domain gets a new root, because its keys are
// deleted.
func (rb *Rollbacks) migrateBack(ctx context.Context, actor string, p *document.PastRotation) error {
	from, err := trust.ParseDomain(p.Migration.From)
	if err != nil {
		return err
	}
	byHand := "run `chancery trust migrate start --to " + p.Migration.From
	until := p.Ended.Add(rb.config.UndoFor)
	switch {
	case rb.config.Follows:
		return planner.ErrFollows
	case lateRollback(rb.config.Authority.Document().Of(rb.config.Domain), reverseID(p.ID)) != nil:
		return fmt.Errorf("a rollback of migration %s was started before; %s`", p.ID, byHand)
	case rb.config.Authority.CurrentDomain().String() != p.Migration.To:
		return fmt.Errorf("the trust domain has changed again since migration %s; %s`", p.ID, byHand)
	case !p.Ended.IsZero() && !time.Now().Before(until):
		return fmt.Errorf("the time to roll back migration %s ended at %s; %s`", p.ID, text.Time(until), byHand)
	case !rb.config.Authority.Sources.HoldsRootKey():
		return fmt.Errorf("the root's key is kept elsewhere, so you must name a root for %s; %s --new-root FILE`",
			from, byHand)
	}
	return rb.starter.start(ctx, rb.config.Authority.Change, phases.Request{
		Kind: document.KindRoot, Reason: document.ReasonNow, Actor: actor, ID: reverseID(p.ID), Reverses: p.ID,
		Migrate: &phases.Target{Domain: from, Share: phases.All},
	}, nil)
}

// RollbackNotes says where a rollback of a rotation leads, and whom it may cut off. Call it before Commands.Change.
func (rb *Rollbacks) RollbackNotes(ctx context.Context, id string) []string {
	rb.config.Authority.Refresh(ctx)
	doc := rb.config.Authority.Document()
	s := doc.Of(rb.config.Domain)
	r := s.Rotation
	if lateRollback(s, id) != nil || r == nil {
		return []string{"a program that has read its roots only once, since the old root was removed, will reject its " +
			"peers until you restart it. " + rb.planner.Dependents.Describe(doc, time.Now())}
	}
	isWayBack := r.Reason == document.ReasonUndo || isReverse(s, &document.PastRotation{Rotation: *r})
	// Before the new issuer has signed, a rollback only cancels the rotation. That needs a note only if the rotation
	// was itself a way back.
	const canceled = "this has canceled the earlier rollback, so nothing goes back. To go back after all, run "
	switch {
	case r.HasSigned():
	case isWayBack && r.Migration != nil:
		return []string{canceled + "`chancery trust migrate start --to " + r.Migration.To + "`"}
	case isWayBack && s.Undo != nil:
		return []string{canceled + "`chancery rotate rollback --rotation " + s.Undo.Rotation + "`"}
	default:
		return nil
	}
	// Exactly one of the two is set, so the rotation is going back now, and a rollback turns it forward again.
	if r.Back != isWayBack {
		return []string{"this has reversed the earlier rollback, so the rotation GOES FORWARD AGAIN, to issuer " +
			r.FromIssuer + ". To go back after all, roll back once more before the phase retire"}
	}
	notes := []string{"agents replace the SVIDs that have moved at once"}
	if p, has := r.Portion(); !has || p.Share == phases.All {
		notes[0] += ". A second rollback would go forward again"
	}
	if r.Kind == document.KindRoot {
		notes = append(notes, "agents have served both roots throughout, so this cuts off only a program that you have "+
			"changed to accept nothing but the new root or IDs")
	}
	return notes
}

// canTurn reports whether a root rotation is in progress that still has its old root. r may be nil.
func canTurn(r *document.Rotation) bool {
	return r != nil && r.Kind == document.KindRoot && r.Phase != document.PhaseRetire
}

// lateRollback returns the rotation with the given ID if it is in the phase retire or has finished, and otherwise nil.
// An empty ID selects the rotation in progress, or else the last one that was not an automatic renewal of the issuer.
func lateRollback(s *document.DomainState, id string) *document.PastRotation {
	if r := s.Rotation; r != nil && (id == "" || id == r.ID) {
		if r.Phase != document.PhaseRetire {
			return nil
		}
		return &document.PastRotation{Rotation: *r, Outcome: document.OutcomeDone}
	}
	for _, p := range s.Past {
		routine := p.Kind == document.KindIssuer && p.Reason == document.ReasonPolicy && p.Outcome == document.OutcomeDone
		if p.ID == id || (id == "" && !routine) {
			return &p
		}
	}
	return nil
}

// reverseID returns the ID of the migration that takes another one back. The stored formats have no field for that
// link.
func reverseID(id string) string { return document.Hash([]byte("reverse of " + id))[:16] }

// isReverse reports whether p was started to take back an earlier migration.
func isReverse(s *document.DomainState, p *document.PastRotation) bool {
	return slices.ContainsFunc(s.Past, func(earlier document.PastRotation) bool { return reverseID(earlier.ID) == p.ID })
}
