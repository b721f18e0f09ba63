package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file applies the skip wait.AbsentConsumers, with which a rotation for a compromised key leaves behind the
// consumers that are disconnected or have exited. A consumer is absent only after it has had reconnectTime to return.
// So the restart of a replica or of an agent leaves nobody behind.

// leavesAbsent reports whether the rotation has stopped waiting for absent consumers. The caller holds mu.
func (l *Ledger) leavesAbsent() bool { return l.skipsAny(wait.AbsentConsumers) }

// hadTimeToReturn reports whether reconnectTime lies between two times in milliseconds. The clock may have been set
// back in between.
func hadTimeToReturn(since, now int64) bool {
	return max(now-since, since-now) >= reconnectTime.Milliseconds()
}

// isCommand reports whether a client is an admin's command, which has exited. c may be nil.
func isCommand(c *Client) bool { return c != nil && (c.API == "mint" || c.API == "admin-cert") }

// isAbsent reports whether an agent is disconnected, or a client has exited. Any other client may be a running proxy
// that is not due to renew yet. The caller holds mu and the shard.
func (l *Ledger) isAbsent(e *entry, now int64) bool {
	switch {
	case e.client != nil:
		running, known := l.isRunning(e.client)
		return known && !running
	case !e.agent:
		return isCommand(e.holder)
	}
	contact := l.start.UnixMilli()
	for i := range e.reports {
		contact = max(contact, e.reports[i].closed)
	}
	for _, x := range e.issued {
		contact = max(contact, x.at)
	}
	return !e.connected() && hadTimeToReturn(contact, now)
}

// hasLeft reports whether one consumer of an agent is absent. An agent that has just restarted reports all of its
// consumers as disconnected.
func (x *report) hasLeft(d detail, now int64) bool {
	return d.Disconnected && !d.recent && (d.exited || hadTimeToReturn(time.Unix(0, x.opened).UnixMilli(), now))
}

// groupsWithoutAbsent returns the programs of a report without those of its absent consumers.
func (x *report) groupsWithoutAbsent(now int64) []group {
	all := slices.Clone(x.groups)
	for _, d := range x.details {
		if !x.hasLeft(d, now) {
			continue
		}
		program := verifiers.Parse(d.Verifier).Class().ID()
		if i := slices.IndexFunc(all, func(g group) bool { return g.Verifier == program }); i >= 0 {
			all[i].Count--
		}
	}
	return slices.DeleteFunc(all, func(g group) bool { return g.Count <= 0 })
}

// leavesUnknown reports whether the rotation has also stopped waiting for those consumers of the previous process that
// have no entry. It has if they were all agents, which have had time to return. The caller holds mu.
func (l *Ledger) leavesUnknown(now time.Time) bool {
	return l.leavesAbsent() && l.previous.onlyAgents && hadTimeToReturn(l.start.UnixMilli(), now.UnixMilli())
}
