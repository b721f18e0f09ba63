package phases

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// reconnectTime is how long a healthy agent may be between two streams. In a large fleet, some agent is always
// reconnecting.
const reconnectTime = 3 * time.Second

// deadlineRule applies a rotation's deadline to the gates of the current phase.
type deadlineRule struct {
	doc         *document.Document
	state       *document.DomainState
	rotation    *document.Rotation
	now         time.Time
	reissueTime time.Duration

	replicas *replicasGate
	reports  *phaseReports
}

func newDeadlineRule(in *phaseInput) *deadlineRule {
	return &deadlineRule{
		doc: in.doc, state: in.state, rotation: in.rotation, now: in.now, reissueTime: in.evidence.ReissueTime,
		replicas: newReplicasGate(in), reports: newPhaseReports(in),
	}
}

// graceEnd returns when the current phase's grace period is over.
func (dr *deadlineRule) graceEnd() time.Time {
	start := graceStart(dr.state, dr.now)
	return start.Add(graceLength(dr.state, dr.rotation.Phase, start, dr.reissueTime))
}

// limit lowers a gate's Until to the time at which the deadline skips the gate.
func (dr *deadlineRule) limit(g *Gate) {
	running := !dr.rotation.Deadline.IsZero() && dr.rotation.Paused == nil
	if !running || g.Passed || outlastsDeadline(*g) {
		return
	}
	if end := clock.Later(dr.rotation.Deadline, dr.graceEnd()); g.Until.IsZero() || end.Before(g.Until) {
		g.Until = end
	}
}

// overdue reports whether the deadline finishes the phase now. Lagging replicas and connected consumers first get the
// phase's grace period.
func (dr *deadlineRule) overdue(gates []Gate) bool {
	reached := !dr.rotation.Deadline.IsZero() && !dr.now.Before(dr.rotation.Deadline)
	if !reached || slices.ContainsFunc(gates, outlastsDeadline) {
		return false
	}
	reconnecting := dr.rotation.Phase != document.PhaseRetire && dr.now.Before(dr.rotation.Since.Add(reconnectTime))
	getsGrace := reconnecting || dr.responding(gates)
	return !getsGrace || !dr.now.Before(dr.graceEnd())
}

// responding reports whether the gates wait for a replica, a connected consumer or a connected downstream server.
func (dr *deadlineRule) responding(gates []Gate) bool {
	connected := func(b statusrecord.Behind) bool { return b.Here }
	return !dr.replicas.evaluate().Passed || slices.ContainsFunc(dr.reports.lagging(), connected) ||
		slices.ContainsFunc(gates, func(g Gate) bool { return g.responding && !g.Passed })
}

// skipGates passes the remaining gates, and records what each was waiting for.
func (dr *deadlineRule) skipGates(s *document.DomainState, gates []Gate) (events []Action) {
	for i := range gates {
		g := &gates[i]
		if g.Passed {
			continue
		}
		g.Passed = true
		s.Rotation.Overrides = append(s.Rotation.Overrides, document.Override{
			Gate: g.Name, Phase: dr.rotation.Phase, Because: dr.skippedNames(g), Actor: document.ActorDeadline,
			Time: overrideTime(dr.rotation, dr.now),
		})
		events = append(events, newEvent(dr.rotation, "the deadline has passed; gate %s of phase %s no longer waits for: %s",
			g.Name, dr.rotation.Phase, strings.Join(g.Waiting, "; ")))
	}
	return events
}

// skippedNames lists what a gate was waiting for, shortened to fit into an override. The audit log has the gate's full
// text.
func (dr *deadlineRule) skippedNames(g *Gate) string {
	const more = "; and others, which the audit log names"
	names := make([]string, len(g.Waiting))
	for i, line := range g.Waiting {
		names[i], _, _ = strings.Cut(line, ": ")
	}
	all := "proceeded without: " + strings.Join(names, "; ")
	caveat := ""
	// Waiting for the confirmation would keep the stolen root trusted, and change nothing but this text.
	if g.Name == GateConsumers && len(dr.doc.Live()) > 1 && dr.now.Before(dr.rotation.Since.Add(settleTime)) &&
		slices.ContainsFunc(dr.reports.lagging(), func(b statusrecord.Behind) bool { return !b.Here }) {
		caveat = " (as last seen; one that has moved to another replica may be up to date there)"
	}
	if len(all)+len(caveat) > maxBecause {
		all = text.Shorten(all, maxBecause-len(caveat)-len(more)-len("...")) + more
	}
	return all + caveat
}

// outlastsDeadline reports whether a gate waits for something that a deadline cannot skip: a usable successor, the
// parent, or consumers that are known to reject the successor.
func outlastsDeadline(g Gate) bool {
	awaitsParent := g.Name == GateParent && !g.Passed
	return g.Name == GateSuccessor || awaitsParent || HoldsDeadline([]Gate{g})
}
