package planner

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Status returns the state of rotations.
func (pl *Planner) Status() Status {
	doc := pl.config.Authority.Document()
	now := time.Now()
	out := Status{Version: doc.Version, Domain: doc.CurrentDomain(pl.config.Domain)}
	if state := doc.Of(pl.config.Domain); state != nil {
		out.Rotation = state.Rotation
		out.Past = state.Past
		out.Undo, _ = phases.Undoable(doc, pl.config.Domain, now)
		out.Cross = pl.Cross.ActiveCross(doc, now)
	}
	if out.Rotation != nil {
		pl.addProgress(&out, doc, now)
	}
	return out
}

// addProgress completes the status of a rotation in progress.
func (pl *Planner) addProgress(out *Status, doc *document.Document, now time.Time) {
	e := pl.Gatherer.CurrentEvidence(out.Rotation, now)
	out.Gates = phases.Gates(doc, pl.config.Domain, e, now)
	out.RemovedBy = phases.RootRemovedBy(doc.Of(pl.config.Domain), e, now)
	// No deadline skips the gate successor. Only in prepare does the server pass it by itself.
	lacksSuccessor := func(g phases.Gate) bool { return g.Name == phases.GateSuccessor && !g.Passed }
	if phases.HoldsDeadline(out.Gates) ||
		(out.Rotation.Phase != document.PhasePrepare && slices.ContainsFunc(out.Gates, lacksSuccessor)) {
		out.RemovedBy = time.Time{}
	}
	if out.Rotation.Migration != nil {
		out.Former = pl.Migrations.formerDomainUses(doc, now)
	}
	q := requestOf(out.Rotation)
	if p, err := pl.outliner.outline(doc, q, now); err == nil { // the estimates are optional
		out.Phases = p.Phases
		out.SilenceLimit = pl.absent.limitPhases(out.Phases, doc, q, now)
		lost := limited(pl.lifetimes.lostUntil(), pl.absent.silenceLimit(doc, q, now))
		extendPhase(out.Phases, out.Rotation.Phase, out.Rotation.Since, fixedWait(out.Gates, lost))
		extendPrepare(out.Phases, out.Rotation, lost)
	}
	out.Failure = pl.filesBehind(out.Rotation, now)
}

// filesLag is how long a changed Secret may take to reach the files of every replica.
const filesLag = 5 * time.Minute

// filesBehind says how to correct this replica's files, if they have lacked a rotation's successor for too long. The
// replica cannot acknowledge the rotation without its key. r may be nil.
func (pl *Planner) filesBehind(r *document.Rotation, now time.Time) string {
	if r == nil || r.Reason != document.ReasonFiles || r.ToIssuer == "" || now.Sub(r.Since) < filesLag {
		return ""
	}
	if _, step, err := pl.config.Authority.Files.Swap(now); err == nil && step.Behind {
		return step.Hint
	}
	return ""
}
