package phases

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file implements the deadline of a rotation for a compromised key. After the deadline, each phase skips the gates
// that have not passed, once its grace period is over. The rotation of a stranded cluster has a deadline too; see
// follow_stranded.go.

// DeadlineGrace is how long each phase still waits for replicas and connected agents after a deadline. Without it, one
// absent consumer would make the rotation skip the re-issue for all healthy ones.
const DeadlineGrace = 30 * time.Second

// leastGrace divides one DeadlineGrace among the phases of a hierarchy, where a CA that waits holds all the others.
// Each phase keeps its part, so a cluster that delays one phase cannot use up the time that healthy ones need in the next.
var leastGrace = map[document.Phase]time.Duration{
	document.PhaseDistribute: 10 * time.Second,
	document.PhaseActivate:   5 * time.Second,
	document.PhaseReissue:    15 * time.Second,
}

// stepTime allows for the leader, which reconciles once a second, to store a step.
const stepTime = 2 * time.Second

// reconnectTime is how long a healthy agent may be between two streams. In a large fleet, some agent is always
// reconnecting.
const reconnectTime = 3 * time.Second

// maxDeadline rejects deadlines that are probably typos.
const maxDeadline = 7 * 24 * time.Hour

// CheckDeadline validates the deadline of a rotation with the given reason.
func CheckDeadline(reason document.Reason, d time.Duration) error {
	switch {
	case reason != document.ReasonCompromised:
		return errors.New("only a rotation with --reason compromised can have a deadline")
	case d < time.Second || d > maxDeadline:
		return fmt.Errorf("the deadline is %s; it must be between 1s and %s",
			text.FlagValue(d), text.FlagValue(maxDeadline))
	}
	return nil
}

// SetDeadline sets or moves the deadline of a rotation for a compromised key.
func SetDeadline(d *document.Document, td trust.Domain, actor string, in time.Duration, now time.Time) error {
	_, r, err := currentRotation(d, td, actor)
	if err != nil {
		return err
	}
	if err := CheckDeadline(r.Reason, in); err != nil {
		return err
	}
	r.Deadline = now.Add(in).UTC()
	return nil
}

// RootRemovedBy returns the latest time at which the deadline of the rotation in progress removes the old root. In
// retire, it returns the start of the last grace period. It is zero if the rotation has no deadline or is paused.
//
// A phase ends at the deadline or with its grace period, whichever is later. Take a single CA that enters distribute at
// 0 s, with a deadline at 60 s. It enters activate by 62 s, reissue by 94 s, and retire by 126 s plus e.ReissueTime.
func RootRemovedBy(s *document.DomainState, e Evidence, now time.Time) time.Time {
	r := s.Rotation
	stranded := catchingUp(r) && s.Parent != nil
	if r.Deadline.IsZero() || r.Paused != nil || stranded {
		return time.Time{}
	}
	remaining := []document.Phase{document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue}
	start := graceStart(s, now)
	if r.Phase == document.PhasePrepare {
		start = now
	} else if i := slices.Index(remaining, r.Phase); i >= 0 {
		remaining = remaining[i:]
	} else { // retire
		return clock.Later(r.Deadline, start).Add(stepTime)
	}
	earliestSkip := clock.Later(r.Deadline, now)
	for _, phase := range remaining {
		graceEnd := start.Add(graceLength(s, phase, start, e))
		start = clock.Later(earliestSkip, graceEnd).Add(stepTime) // of the next phase
	}
	return start
}

// graceStart returns when the current phase's grace period began. In distribute, it starts again when the issuer under
// an external root arrives.
func graceStart(s *document.DomainState, now time.Time) time.Time {
	successor := s.Succession().Successor()
	arrived := successor != nil && !successor.Created.After(now)
	if arrived && s.Rotation.Phase == document.PhaseDistribute && s.Succession().ExternalSuccessor() {
		return clock.Later(s.Rotation.Since, successor.Created)
	}
	return s.Rotation.Since
}

// graceLength returns the length of a phase's grace period, which begins at start.
func graceLength(s *document.DomainState, phase document.Phase, start time.Time, e Evidence) time.Duration {
	grace := DeadlineGrace
	inHierarchy := s.Parent != nil || len(s.Downstream) > 0
	if least, divided := leastGrace[phase]; divided && inHierarchy {
		grace = least
	}
	if phase != document.PhaseReissue {
		return grace
	}
	// Reissue also gets what the earlier phases have left of a divided grace period.
	unused := min(s.Rotation.Deadline.Add(DeadlineGrace).Sub(start), DeadlineGrace)
	return max(grace, unused) + e.ReissueTime
}

// graceEnd returns when the current phase's grace period is over.
func (v *view) graceEnd() time.Time {
	start := graceStart(v.s, v.now)
	return start.Add(graceLength(v.s, v.r.Phase, start, v.e))
}

// limitByDeadline lowers a gate's Until to the time at which the deadline skips the gate.
func (v *view) limitByDeadline(g *Gate) {
	running := !v.r.Deadline.IsZero() && v.r.Paused == nil
	if !running || g.Passed || outlastsDeadline(*g) {
		return
	}
	if end := clock.Later(v.r.Deadline, v.graceEnd()); g.Until.IsZero() || end.Before(g.Until) {
		g.Until = end
	}
}

// overdue reports whether the deadline finishes the phase now. Lagging replicas and connected consumers first get the
// phase's grace period.
func (v *view) overdue(gates []Gate) bool {
	reached := !v.r.Deadline.IsZero() && !v.now.Before(v.r.Deadline)
	if !reached || slices.ContainsFunc(gates, outlastsDeadline) {
		return false
	}
	reconnecting := v.r.Phase != document.PhaseRetire && v.now.Before(v.r.Since.Add(reconnectTime))
	getsGrace := reconnecting || v.responding(gates)
	return !getsGrace || !v.now.Before(v.graceEnd())
}

// outlastsDeadline reports whether a gate waits for something that a deadline cannot skip: a usable successor, the
// parent, or consumers that are known to reject the successor.
func outlastsDeadline(g Gate) bool {
	awaitsParent := g.Name == GateParent && !g.Passed
	return g.Name == GateSuccessor || awaitsParent || HoldsDeadline([]Gate{g})
}

// responding reports whether the gates wait for a replica, a connected consumer or a connected downstream server.
func (v *view) responding(gates []Gate) bool {
	return !v.replicas().Passed || slices.ContainsFunc(v.lagging(), func(b statusrecord.Behind) bool { return b.Here }) ||
		slices.ContainsFunc(gates, func(g Gate) bool { return g.responding && !g.Passed })
}

// skipGates passes the remaining gates, and records what each was waiting for.
func (v *view) skipGates(s *document.DomainState, gates []Gate) (events []Action) {
	for i := range gates {
		g := &gates[i]
		if g.Passed {
			continue
		}
		g.Passed = true
		s.Rotation.Overrides = append(s.Rotation.Overrides, document.Override{
			Gate: g.Name, Phase: v.r.Phase, Because: v.skippedNames(g), Actor: document.ActorDeadline,
			Time: v.overrideTime(),
		})
		events = append(events, v.event("the deadline has passed; gate %s of phase %s no longer waits for: %s",
			g.Name, v.r.Phase, strings.Join(g.Waiting, "; ")))
	}
	return events
}

// settleTime is how long a replica may take to confirm a consumer that has moved to it, and that another still lists.
const settleTime = 15 * time.Second

// skippedNames lists what a gate was waiting for, shortened to fit into an override. The audit log has the gate's full
// text.
func (v *view) skippedNames(g *Gate) string {
	const more = "; and others, which the audit log names"
	names := make([]string, len(g.Waiting))
	for i, line := range g.Waiting {
		names[i], _, _ = strings.Cut(line, ": ")
	}
	all := "proceeded without: " + strings.Join(names, "; ")
	caveat := ""
	// Waiting for the confirmation would keep the stolen root trusted, and change nothing but this text.
	if g.Name == GateConsumers && len(v.d.Live()) > 1 && v.now.Before(v.r.Since.Add(settleTime)) &&
		slices.ContainsFunc(v.lagging(), func(b statusrecord.Behind) bool { return !b.Here }) {
		caveat = " (as last seen; one that has moved to another replica may be up to date there)"
	}
	if len(all)+len(caveat) > maxBecause {
		all = text.Shorten(all, maxBecause-len(caveat)-len(more)-len("...")) + more
	}
	return all + caveat
}
