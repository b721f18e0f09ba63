package stages

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/clock"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/lib/text/human"
	"github.com/chancery-project/chancery/trust"
)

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

// reconnectTime is how long a healthy agent may be between two streams. In a fleet, one always is.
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
			human.FlagValue(d), human.FlagValue(maxDeadline))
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

// RemovedBy returns the latest time at which a rotation's deadline removes the old root. In retire, it returns the
// start of the last grace period. It is zero if the rotation has no deadline or is paused. For a CA in a hierarchy,
// RootRemovedBy returns an earlier time.
func RemovedBy(r *document.Rotation, e Evidence, now time.Time) time.Time {
	return RootRemovedBy(&document.DomainState{Rotation: r}, e, now)
}

// RootRemovedBy is RemovedBy for the rotation in progress of a trust domain.
func RootRemovedBy(s *document.DomainState, e Evidence, now time.Time) time.Time {
	r := s.Rotation
	stranded := catchingUp(r) && s.Parent != nil
	if r.Deadline.IsZero() || r.Paused != nil || stranded {
		return time.Time{}
	}
	phases := []document.Phase{document.PhaseDistribute, document.PhaseActivate, document.PhaseReissue}
	end := r.Since
	if r.Phase == document.PhasePrepare {
		end = now
	} else if i := slices.Index(phases, r.Phase); i >= 0 {
		phases = phases[i:]
	} else {
		return clock.Later(r.Deadline, end).Add(stepTime)
	}
	for _, p := range phases {
		end = clock.Later(clock.Later(r.Deadline, now), endOfGrace(s, p, end, e)).Add(stepTime)
	}
	return end
}

// endOfGrace returns when the grace period of a phase that begins at from is over.
func endOfGrace(s *document.DomainState, p document.Phase, from time.Time, e Evidence) time.Time {
	grace := DeadlineGrace
	if least, divided := leastGrace[p]; divided && (s.Parent != nil || len(s.Downstream) > 0) {
		if grace = least; p == document.PhaseReissue { // it also gets what the earlier phases have left
			grace = min(max(least, s.Rotation.Deadline.Add(DeadlineGrace).Sub(from)), DeadlineGrace)
		}
	}
	if p == document.PhaseReissue {
		grace += e.ReissueTime
	}
	return from.Add(grace)
}

// limitByDeadline lowers a gate's Until to the time at which the deadline skips the gate.
func (v *view) limitByDeadline(g *Gate) {
	if v.r.Deadline.IsZero() || v.r.Paused != nil || g.Passed || outlastsDeadline(*g) || g.rejected {
		return
	}
	if end := clock.Later(v.r.Deadline, v.graceEnd()); g.Until.IsZero() || end.Before(g.Until) {
		g.Until = end
	}
}

// overdue reports whether the deadline finishes the phase now. It never does without a usable successor. Lagging
// replicas and connected consumers first get the phase's grace period.
func (v *view) overdue(gates []Gate) bool {
	if v.r.Deadline.IsZero() || v.now.Before(v.r.Deadline) || HoldsDeadline(gates) ||
		slices.ContainsFunc(gates, outlastsDeadline) {
		return false
	}
	reconnecting := v.r.Phase != document.PhaseRetire && v.now.Before(v.r.Since.Add(reconnectTime))
	getsGrace := reconnecting || v.responding(gates)
	return !getsGrace || !v.now.Before(v.graceEnd())
}

// outlastsDeadline reports whether a gate waits for something that a deadline cannot skip.
func outlastsDeadline(g Gate) bool {
	return g.Name == GateSuccessor || g.Name == GateParent && !g.Passed
}

// responding reports whether the gates wait for a replica, a connected consumer or a connected downstream server.
func (v *view) responding(gates []Gate) bool {
	return !v.replicas().Passed || slices.ContainsFunc(v.lagging(), func(b board.Behind) bool { return b.Here }) ||
		slices.ContainsFunc(gates, func(g Gate) bool { return g.responding && !g.Passed })
}

// graceEnd returns when the phase's grace period is over. In distribute, it starts again when the issuer under an
// external root arrives.
func (v *view) graceEnd() time.Time {
	from := v.r.Since
	if to := v.s.Successor(); to != nil && v.r.Phase == document.PhaseDistribute &&
		v.s.ExternalSuccessor() && !to.Created.After(v.now) {
		from = clock.Later(from, to.Created)
	}
	return endOfGrace(v.s, v.r.Phase, from, v.e)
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
		slices.ContainsFunc(v.lagging(), func(b board.Behind) bool { return !b.Here }) {
		caveat = " (as last seen; one that has moved to another replica may be up to date there)"
	}
	if len(all)+len(caveat) > maxBecause {
		all = text.Shorten(all, maxBecause-len(caveat)-len(more)-len("...")) + more
	}
	return all + caveat
}
