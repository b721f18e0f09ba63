package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/rotate/phases"
)

// stepper applies the steps that phases.Next decides. Only Manager.Run uses it, on the leader.
type stepper struct {
	config   *Config
	progress *progressLog
	writer   *auditedWriter

	successorRetry retry
	audited        map[string]bool // audited events of a step that is not stored yet
}

// advance takes the next step, if there is one. The step is audited before it is stored, and only once, however often
// storing fails. It is computed again from the newest document, and dropped if that gives an event that was not
// audited.
func (st *stepper) advance(ctx context.Context, e phases.Evidence, now time.Time) (moved bool, _ error) {
	a := st.config.Authority
	td := st.config.Domain
	doc := a.Document()
	if doc.Rotating(td) == nil { // an admin or followFiles has just aborted it
		return true, nil
	}
	// A successor is also replaced if it has waited until close to its expiry.
	if id := doc.Rotating(td).ID; a.Successors.Lacking(id, now) {
		if !st.successorRetry.isDue(now) {
			return false, st.successorRetry.last
		}
		return true, st.successorRetry.record(a.Successors.Make(ctx, id), now)
	}
	st.progress.logPassedGates(phases.Gates(doc, td, e, now), doc.Rotating(td), now)
	unaudited := func(act phases.Action) bool { return act.Event != "" && !st.audited[act.Event] }
	next, actions := phases.Next(doc, td, e, now)
	for _, act := range actions {
		if unaudited(act) {
			if err := st.writer.audit(ctx, audit.ServerActor(a.ReplicaName()), act.Event); err != nil {
				return false, fmt.Errorf("writing the rotation step to the audit log: %w", err)
			}
			st.audited[act.Event] = true
		}
	}
	if next == doc {
		return false, nil
	}
	err := a.ChangeAsLeader(ctx, func(n *document.Document) error {
		if r := n.Rotating(td); r != nil && r.ID != doc.Rotating(td).ID {
			return errConcurrentChange
		}
		next, actions := phases.Next(n, td, e, now)
		if next == n || a.Successors.Lacking(n.Rotating(td).ID, now) {
			return replica.ErrUnchanged
		}
		if slices.ContainsFunc(actions, unaudited) {
			return errConcurrentChange
		}
		*n = *next
		return nil
	})
	if errors.Is(err, errConcurrentChange) {
		return true, nil
	}
	if err == nil {
		clear(st.audited)
		for _, act := range actions {
			st.config.Logger.Info(act.Event)
		}
	}
	return a.Document().Version > doc.Version, err
}
