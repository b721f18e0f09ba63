package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file finds the lagging consumers that a rotation need not wait for.

// exemption returns why no rotation waits for a consumer, or 0. A consumer that is connected and reports that it lags
// is exempt only if an admin has skipped it.
func (c *classifier) exemption(e *entry, v *verdict, now int64) wait.Reason {
	switch {
	case c.liveness.released(e):
		return wait.Gone
	case e.skipped:
		return wait.Skipped
	case v.here:
		return 0
	case c.exclusions.isBarred(e):
		return wait.Excluded
	case c.exclusions.holdsOnlyRemoved(e):
		return wait.CutOff
	case c.postdated(e, cmp.Or(v.until, c.streamedUntil(e)), now):
		return wait.Postdated
	}
	return 0
}

// isAbsent reports whether an agent is disconnected, or a client has exited. Any other client may be a running proxy
// that is not due to renew yet.
func (c *classifier) isAbsent(e *entry, now int64) bool {
	switch {
	case e.client.renewer != nil:
		running, known := c.liveness.isRunning(e.client.renewer)
		return known && !running
	case !e.isAgent:
		return isCommand(e.client.caller)
	}
	contact := c.previous.start.UnixMilli()
	for i := range e.agent.reports {
		contact = max(contact, e.agent.reports[i].closed)
	}
	for _, x := range e.issued {
		contact = max(contact, x.at)
	}
	return !e.agent.connected() && hadTimeToReturn(contact, now)
}

// leavesUnknown reports whether the rotation has also stopped waiting for those consumers of the previous process that
// have no entry. It has if they were all agents, which have had time to return.
func (c *classifier) leavesUnknown(now time.Time) bool {
	hadTime := hadTimeToReturn(c.previous.start.UnixMilli(), now.UnixMilli())
	return c.skips.leavesAbsent() && c.previous.onlyAgents && hadTime
}

// postdated reports whether all that is known of an absent consumer is dated more than a certificate's lifetime ahead.
// until is its expiry in Unix seconds, and now is in milliseconds. It changes nothing, in case the present clock is the
// wrong one.
//
// A clock that was ahead leaves evidence of certificates that are not yet valid. Their holders cannot use them, so a
// rotation has nothing to protect, and must not wait until those dates.
func (c *classifier) postdated(e *entry, until uint32, now int64) bool {
	if int64(until)*1000 > now+(ca.LeafTTLLimit+time.Hour).Milliseconds() {
		return true
	}
	horizon := now + c.config.MaxLifetime.Milliseconds()
	return len(e.issued)+len(e.agent.reports) > 0 &&
		!slices.ContainsFunc(e.issued, func(x leaf) bool { return x.at <= horizon }) &&
		!slices.ContainsFunc(e.agent.reports, func(x report) bool { return x.at <= horizon })
}

// streamedUntil returns when the last certificate expires that an agent held while it had a stream to this replica.
// Certificates that it was issued later are ignored, because an agent may renew here while its stream goes to another
// replica.
func (c *classifier) streamedUntil(e *entry) (until uint32) {
	for i := range e.agent.reports {
		until = max(until, e.agent.reports[i].lastExpiry())
	}
	for _, x := range e.issued {
		if e.recovered && x.at <= c.previous.start.UnixMilli() { // replayed after a crash, which has lost its reports
			until = max(until, x.until)
		}
	}
	return until
}
