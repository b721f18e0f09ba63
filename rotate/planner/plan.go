package planner

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// PlannedPhase is a phase of a Plan. Least and Most estimate its duration, and are zero if that is negligible.
type PlannedPhase struct {
	Phase       document.Phase
	Does        string
	WaitsFor    []string
	Least, Most time.Duration
}

// propagationEstimate is how long a new document takes to reach all servers and connected agents.
const propagationEstimate = 15 * time.Second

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

// Plan describes what a rotation would do.
type Plan struct {
	FromRoot, FromIssuer string   // IDs of the authorities that would be replaced
	Notes                []string // what an admin should know beforehand
	Phases               []PlannedPhase
	NewRoot              string   // Generate or a fingerprint; empty if the root stays
	Breaks               []string // what the new root is certain to break
}
