package phases

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// This file limits how long a rotation for a compromised key waits for absent consumers, if it has no deadline. At that
// time the leader stores the skip wait.AbsentConsumers, which each ledger applies to its own consumers. The time is
// derived and not stored as Rotation.Deadline, which skips every gate, and so also cuts off running proxies.

const (
	// AbsentWait is how long such a rotation waits for consumers that are disconnected or have exited.
	AbsentWait = 10 * time.Minute
	// ReturnTime is how long agents and clusters get to reach a replica after another has failed or restarted.
	ReturnTime = time.Minute
	// AbsentMargin is how much longer than AbsentWait a consumer counts that has left at the last moment.
	AbsentMargin = ReturnTime + deadGrace
)

// gatesOfAbsent are the gates that may wait for absent consumers.
var gatesOfAbsent = []string{GateConsumers, GateStragglers, GateIssuers, GateVerifiers}

// AbsentUntil returns when the rotation in progress stops waiting for absent consumers, or zero if it never does. A
// planned rotation that has turned into one for a compromised key counts from the taint.
func AbsentUntil(s *document.DomainState, now time.Time) time.Time {
	r := s.Rotation
	if r.Reason != document.ReasonCompromised || !r.Deadline.IsZero() {
		return time.Time{}
	}
	start := r.Started
	from := s.Authorities.Get(document.KindIssuer, r.FromIssuer)
	if from != nil && from.Tainted != nil && !from.Tainted.After(now) {
		start = clock.Later(start, *from.Tainted)
	}
	return start.Add(AbsentWait)
}

// leavesAbsent reports whether the rotation has stopped waiting for absent consumers.
func leavesAbsent(r *document.Rotation) bool { return slices.Contains(r.Skips(), wait.AbsentConsumers) }

// skipAbsent stores the skip once it is due, and returns its event. It first lets a new phase settle, so that a
// rotation which waits for nobody records no skip.
func skipAbsent(in *phaseInput, s *document.DomainState, gates []Gate) []Action {
	r := in.rotation
	until := AbsentUntil(in.state, in.now)
	if until.IsZero() || in.now.Before(clock.Later(until, r.Since.Add(settleTime))) || leavesAbsent(r) {
		return nil
	}
	if !slices.ContainsFunc(gates, func(g Gate) bool { return !g.Passed && slices.Contains(gatesOfAbsent, g.Name) }) {
		return nil
	}
	because := "the stolen key has been trusted for " + text.Duration(AbsentWait)
	s.Rotation.Overrides = append(s.Rotation.Overrides, document.Override{
		Gate: wait.AbsentConsumers.Gate(), Phase: r.Phase, Because: because, Actor: "policy", Time: overrideTime(r, in.now),
	})
	return []Action{newEvent(r, "%s; no longer waiting for %s", because, wait.AbsentConsumers)}
}

// isAbsentCluster reports whether the skip covers a downstream server at a time. It does not cover one that waits for
// its new join token, which runs but cannot follow.
func isAbsentCluster(x *document.DownstreamServer, at time.Time) bool {
	awaitsToken := x.Join != nil && !x.Join.Joined()
	return !awaitsToken && at.Sub(x.Contact) > document.SilentAfter
}

// ClusterAwaitedUntil returns until when a rotation waits for a silent downstream server. absentUntil may be zero.
func ClusterAwaitedUntil(x *document.DownstreamServer, absentUntil time.Time) time.Time {
	if absentUntil.IsZero() || !isAbsentCluster(x, absentUntil) {
		return x.Until
	}
	return clock.Earlier(x.Until, absentUntil)
}

// OnlyAgents reports whether all workloads get their certificates through this CA's agents. Each consumer then either
// follows a rotation at once, or is absent.
func OnlyAgents(d *document.Document, s *document.DomainState, e Evidence, now time.Time) bool {
	return newReplicaStatus(&phaseInput{doc: d, evidence: e, now: now}).onlyAgents(s)
}
