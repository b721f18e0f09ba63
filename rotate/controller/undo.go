package controller

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// A finished root rotation keeps the old root's keys for a while. This file returns to that root (undo), or deletes its
// keys (commit).

// undo starts the rotation back to the kept root. rotation is empty, or the ID of the rotation in progress or of the
// one that removed that root.
func (rb *Rollbacks) undo(ctx context.Context, actor, rotation string) error {
	if rb.config.Follows {
		return planner.ErrFollows
	}
	a := rb.config.Authority
	td := rb.config.Domain
	id := newRotationID()
	now := time.Now()
	u, err := phases.Undoable(a.Document(), td, now)
	if err != nil {
		return err
	}
	r := a.Document().Rotating(td)
	isCurrent := r != nil && rotation == r.ID
	if rotation != "" && rotation != u.Rotation && !isCurrent {
		return fmt.Errorf("rotation %.40q cannot be undone; only rotation %s can", rotation, u.Rotation)
	}
	// If the trial fails, store returns the same error below.
	if trial := a.Document().Clone(); phases.Undo(trial, td, actor, id, now) == nil {
		if err := rb.planner.Hierarchy.CheckUndone(trial, now); err != nil {
			return err
		}
	}
	detail := fmt.Sprintf("rotate undo: rotation %s returns to root %s, which rotation %s removed",
		id, u.Root, u.Rotation)
	return rb.writer.store(ctx, actor, detail, rb.writer.keepingKeys(func(d *document.Document) error {
		if kept := d.Of(td).Undo; kept != nil && kept.Rotation != u.Rotation {
			return errConcurrentChange
		}
		return phases.Undo(d, td, actor, id, now)
	}))
}

// commit deletes the kept root before its time.
func (rb *Rollbacks) commit(ctx context.Context, actor string) error {
	a := rb.config.Authority
	td := rb.config.Domain
	if err := phases.Commit(a.Document().Clone(), td); err != nil {
		return err
	}
	detail := "rotate commit: deleting the keys of root " + a.Document().Of(td).Undo.Root
	return rb.writer.store(ctx, actor, detail, func(d *document.Document) error { return phases.Commit(d, td) })
}

// expireUndo deletes the kept root when its time is up. Only the leader calls it.
func (rb *Rollbacks) expireUndo(ctx context.Context, now time.Time) error {
	a := rb.config.Authority
	td := rb.config.Domain
	due := func(d *document.Document) bool {
		s := d.Of(td)
		if s == nil || s.Undo == nil || s.Authorities.Get(document.KindRoot, s.Undo.Root) != nil {
			return false
		}
		return !now.Before(s.Undo.Until) || rb.config.UndoFor <= 0
	}
	// A clock that may be ahead must not delete the keys early.
	if !due(a.Document()) || a.Clock().Doubt().Ahead != 0 {
		return nil
	}
	return a.ChangeAsLeader(ctx, func(next *document.Document) error {
		if !due(next) {
			return replica.ErrUnchanged
		}
		detail := "the time for an undo is over: deleting the keys of root " + next.Of(td).Undo.Root
		if err := rb.writer.audit(ctx, "policy", detail); err != nil {
			return err
		}
		return phases.Commit(next, td)
	})
}
