package planner

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Status is the state of rotations as this replica knows it.
type Status struct {
	Rotation *document.Rotation // nil if none is in progress; read-only
	Gates    []phases.Gate      // of the current phase
	Phases   []PlannedPhase     // current estimates; nil if unavailable
	Past     []document.PastRotation
	Former   []Use        // in a migration, what still uses the old trust domain
	Failure  string       // why the leader's last step failed, or this replica's files hold the rotation
	Version  uint64       // of the document
	Domain   trust.Domain // the current trust domain
	// RemovedBy is the latest time at which a deadline removes the compromised root; zero if none will.
	RemovedBy time.Time
	// SilenceLimit is until when a consumer that does not respond may hold any phase, beyond that phase's estimate. It
	// is zero if the estimates cover that.
	SilenceLimit time.Time
	Undo         *document.Undo // the root that an undo could return to; nil if there is none; read-only
	// Cross is the cross-certificate of the root in use; nil if there is none to serve.
	Cross *document.CrossSigned
}

// Status returns the state of rotations.
func (pl *Planner) Status() Status {
	doc := pl.config.Authority.Document()
	now := time.Now()
	out := Status{Version: doc.Version, Domain: doc.CurrentDomain(pl.config.Domain)}
	if state := doc.Of(pl.config.Domain); state != nil {
		out.Rotation = state.Rotation
		out.Past = state.Past
		out.Undo, _ = phases.Undoable(doc, pl.config.Domain, now)
		out.Cross = pl.ActiveCross(doc, now)
	}
	if out.Rotation != nil {
		pl.addProgress(&out, doc, now)
	}
	return out
}

// addProgress completes the status of a rotation in progress.
func (pl *Planner) addProgress(out *Status, doc *document.Document, now time.Time) {
	e := pl.CurrentEvidence(out.Rotation, now)
	out.Gates = phases.Gates(doc, pl.config.Domain, e, now)
	out.RemovedBy = phases.RootRemovedBy(doc.Of(pl.config.Domain), e, now)
	// No deadline skips the gate successor. Only in prepare does the server pass it by itself.
	lacksSuccessor := func(g phases.Gate) bool { return g.Name == phases.GateSuccessor && !g.Passed }
	if phases.HoldsDeadline(out.Gates) ||
		(out.Rotation.Phase != document.PhasePrepare && slices.ContainsFunc(out.Gates, lacksSuccessor)) {
		out.RemovedBy = time.Time{}
	}
	if out.Rotation.Migration != nil {
		out.Former = pl.formerDomainUses(doc, now)
	}
	q := requestOf(out.Rotation)
	if p, err := pl.outline(doc, q, now); err == nil { // the estimates are optional
		out.Phases = p.Phases
		out.SilenceLimit = pl.limitPhases(out.Phases, doc, q, now)
		lost := limited(pl.lostUntil(), pl.silenceLimit(doc, q, now))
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

// The estimate of a phase comes from the lifetimes of certificates in use. Some gates wait for a fixed time that can be
// much later, as after the loss of a replica, and the estimate must not promise less than they do.

// extendPhase makes the estimate of a phase that begins at since reach until.
func extendPhase(phases []PlannedPhase, phase document.Phase, since, until time.Time) {
	for i := range phases {
		if p := &phases[i]; p.Phase == phase && until.After(since) {
			p.Most = max(p.Most, until.Sub(since).Round(time.Second))
		}
	}
}

// lostUntil returns until when consumers count that a replica has lost track of.
func (pl *Planner) lostUntil() (until time.Time) {
	for _, n := range pl.config.StatusRecords.All() {
		until = clock.Later(until, n.Evidence.Lost)
	}
	return until
}

// extendPrepare completes the estimates of a rotation that has no gate for consumers yet.
func extendPrepare(phases []PlannedPhase, r *document.Rotation, lost time.Time) {
	if r.Phase != document.PhasePrepare {
		return
	}
	extendPhase(phases, document.PhaseDistribute, r.Since, lost)
	if r.Reason == document.ReasonCompromised { // the command that starts it reports a bound
		extendPhase(phases, document.PhasePrepare, r.Since, r.Since.Add(propagationEstimate))
	}
}

// fixedWait returns the latest fixed time that a gate waits for. The deadlines of lagging consumers are not fixed: they
// move with each renewal, and a phase that they hold up is overdue.
func fixedWait(gates []phases.Gate, lost time.Time) (until time.Time) {
	for _, g := range gates {
		at := g.Until
		if g.Name == phases.GateConsumers {
			at = lost
		}
		if !g.Passed && at.After(until) {
			until = at
		}
	}
	return until
}
