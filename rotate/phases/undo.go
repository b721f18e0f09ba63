package phases

import (
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// An undo is a rotation like any other, whose successor is the root that the last planned rotation removed.

// WhyNoUndo returns why a rotation will not keep its old root, or "" if it will. keep is Evidence.UndoFor.
func WhyNoUndo(r *document.Rotation, keep time.Duration) string {
	switch {
	case r.Reason == document.ReasonCompromised:
		return "a rotation for a compromised key keeps nothing"
	case r.Migration != nil:
		return "a migration keeps nothing; migrate back instead"
	case r.Back || r.Reason == document.ReasonUndo:
		return "it is itself a return to an earlier root"
	case keep <= 0:
		return "rotation.undoFor is 0s"
	}
	return ""
}

// Undoable returns the kept root that a rotation could return to now, or an error that says why there is none.
func Undoable(d *document.Document, td trust.Domain, now time.Time) (*document.Undo, error) {
	active, err := d.Active(td, document.KindRoot)
	if err != nil {
		return nil, err
	}
	s := d.Of(td)
	u := s.Undo
	if u == nil || u.Successor != active.ID || !now.Before(u.Until) {
		return nil, errors.New("no old root is kept, so start another rotation instead. A planned root rotation keeps " +
			"one for rotation.undoFor; a migration and an undo keep none. `chancery rotate " +
			"commit`, a compromise or a restore deletes it sooner")
	}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot && r.ID != u.Rotation {
		return nil, inProgressError(r)
	}
	for _, a := range u.Authorities {
		if a.Kind == document.KindRoot && a.Expired(now) {
			return nil, fmt.Errorf("the old root %s has expired; start another rotation instead", a.ID)
		}
	}
	return u, nil
}

// Commit drops the root that the last rotation kept, with its keys.
func Commit(d *document.Document, td trust.Domain) error {
	s := d.Of(td)
	switch {
	case s == nil || s.Undo == nil:
		return errors.New("no old root is kept, so there is nothing to delete")
	case s.Authorities.Get(document.KindRoot, s.Undo.Root) != nil:
		return fmt.Errorf("rotation %s is returning to root %s; abort it or roll it back first",
			s.Rotation.ID, s.Undo.Root)
	}
	s.Undo = nil
	return nil
}
