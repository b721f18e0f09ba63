package evidence

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// skipList has the skips of the current rotation. With a skip, an admin tells a rotation not to wait for a consumer, an
// identity, a node or a machine. To skip one consumer of an agent, the agent's report is computed again without it.
type skipList []wait.Skip

func (s skipList) hasAny(all ...wait.Skip) bool {
	return slices.ContainsFunc(all, func(one wait.Skip) bool { return slices.Contains(s, one) })
}

// leavesAbsent reports whether the rotation has stopped waiting for absent consumers. A rotation for a compromised key
// leaves behind those that are disconnected or have exited. A consumer is absent only after it has had reconnectTime to
// return, so the restart of a replica or of an agent leaves nobody behind.
func (s skipList) leavesAbsent() bool { return s.hasAny(wait.AbsentConsumers) }

// apply returns an entry as the gates see it, which may be a copy.
func (s skipList) apply(consumer uint64, e *entry, now int64) *entry {
	if len(s) == 0 {
		return e
	}
	rest := *e
	rest.agent.reports = slices.Clone(e.agent.reports)
	location := locate(e, Laggard{})
	rest.skipped = s.hasAny(wait.Covering(consumer, location.Node, location.Machine)...)
	for i := range rest.agent.reports {
		x := &rest.agent.reports[i]
		if x.remainder != nil && s.hasAny(wait.Consumer(x.remainder.agent)) { // e may be its stand-in
			rest.skipped = true
		}
		if rest.skipped {
			x.watched = nil // their failures pause nothing
		} else if x.remainder != nil {
			s.dropSkipped(x, now)
		}
	}
	return &rest
}

// dropSkipped computes a copy of a report again, without the skipped consumers.
func (s skipList) dropSkipped(x *report, now int64) {
	leavesAbsent := s.leavesAbsent()
	if leavesAbsent {
		x.groups = x.groupsWithoutAbsent(now)
	}
	skipped := func(d detail) bool {
		if leavesAbsent && x.hasLeft(d, now) {
			return true
		}
		// A skip that was given while the consumer ran still applies after it has exited.
		whileRunning := detail{id: d.id, Name: d.Name, Pod: d.Pod}
		return s.hasAny(x.skipOf(d), x.skipOf(whileRunning), d.identitySkip())
	}
	x.watched = slices.DeleteFunc(slices.Clone(x.watched), func(p program) bool {
		return skipped(detail{Name: p.name, Pod: p.pod})
	})
	kept := slices.DeleteFunc(slices.Clone(x.details), skipped)
	if len(kept) == len(x.details) {
		return
	}
	x.details = kept
	x.pods = nil
	x.generation = x.remainder.generation
	issuers := slices.Clone(x.remainder.issuers)
	for _, d := range kept {
		x.generation = min(x.generation, d.Generation)
		issuers = append(issuers, d.Issuers...)
	}
	x.held = slices.DeleteFunc(slices.Clone(x.held), func(h leaf) bool { return !slices.Contains(issuers, h.issuer) })
}
