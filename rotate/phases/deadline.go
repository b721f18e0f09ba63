package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// A rotation for a compromised key may have a deadline, which deadlineRule applies. After the deadline, each phase
// skips the gates that have not passed, once its grace period is over. The rotation of a stranded cluster has a
// deadline too; see follow_stranded.go.

// DeadlineGrace is how long each phase still waits for replicas and connected agents after a deadline. Without it, one
// absent consumer would make the rotation skip the re-issue for all healthy ones.
const DeadlineGrace = 30 * time.Second

// leastGrace divides one DeadlineGrace among the phases of a hierarchy, where a CA that waits holds all the others.
// Each phase keeps its part, so a cluster that delays one phase cannot use up the time that healthy ones need in the
// next.
var leastGrace = map[document.Phase]time.Duration{
	document.PhaseDistribute: 10 * time.Second,
	document.PhaseActivate:   5 * time.Second,
	document.PhaseReissue:    15 * time.Second,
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
		graceEnd := start.Add(graceLength(s, phase, start, e.ReissueTime))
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
func graceLength(
	s *document.DomainState, phase document.Phase, start time.Time, reissueTime time.Duration,
) time.Duration {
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
	return max(grace, unused) + reissueTime
}
