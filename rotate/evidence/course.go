package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file predicts how the wait for each consumer ends, which is its course: by a renewal, through its agent, by
// expiry, or only with an admin's help (an empty Course.Ends). A row is a Laggard. It describes either an entry, which
// is a client or an agent, or one consumer of an agent. The predictions are for display, and no gate depends on them.

// briefAbsence is how long a healthy agent is away when it reconnects, as each does after a root rotation.
const briefAbsence = 3 * time.Second

// withCourse adds the course to the row of an entry. The row must have passed through locate.
func withCourse(e *entry, row Laggard, a *target) Laggard {
	c := &wait.Course{Ends: wait.ByExpiry, Skip: wait.Consumer(row.Consumer)}
	location := wait.Skip("machine " + e.agent.origin.Machine)
	if e.agent.origin.NodeAgent && e.agent.origin.Machine == "" {
		location = wait.Skip("node " + row.Node)
	}
	if location.Valid() && !e.agent.isStandIn {
		c.Skip = location
	}
	justLeft := func(x report) bool { return x.closed > a.now-briefAbsence.Milliseconds() }
	switch {
	case row.reason == wait.NeedsAction:
		c.Ends = ""
	case e.client.renewer != nil && len(e.issued) > 0:
		last := e.issued[len(e.issued)-1]
		c.Ends = wait.ByCalls
		c.Interval = time.Unix(int64(last.until), 0).Sub(time.UnixMilli(last.at)) / 2
		c.Renewals = []time.Time{time.UnixMilli(last.at).Add(c.Interval)}
	case e.agent.connected(), slices.ContainsFunc(e.agent.reports, justLeft):
		c.Ends = wait.ByAgent
	default:
		c.Absent = e.isAgent || isCommand(e.client.caller)
	}
	for _, x := range e.agent.reports {
		for _, r := range x.renewals(a.lifetime) {
			if len(a.leave) == 0 || a.isLeaving(r.issuer) {
				c.Renewals = append(c.Renewals, time.Unix(int64(r.first), 0), time.Unix(int64(r.last), 0))
				c.Interval = max(c.Interval, time.Duration(r.interval)*time.Second)
			}
		}
		hasRenewed := x.remainder != nil && !x.remainder.renewed.IsZero()
		if hasRenewed && len(a.leave) > 0 && len(c.Renewals) == 0 {
			c.Renewals = []time.Time{x.remainder.renewed} // its consumers are due to follow from then on
		}
	}
	if e.agent.isStandIn && !e.agent.connected() {
		row.Why = "the agent stopped while it could not write its disk, so it has no record of them"
		c.Remedy = "let their SVIDs expire"
	}
	row.course = c
	return row
}

// laggardRows expands the row of an agent to one row for each lagging consumer that the agent has described. If there
// is none, it returns the entry's own row.
func laggardRows(e *entry, a *target, row Laggard) (out []Laggard) {
	row = withCourse(e, locate(e, row), a)
	if e.agent.isStandIn { // its report may name programs that have caught up since
		return []Laggard{row}
	}
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
		for _, d := range a.lagging(x) {
			out = append(out, rowOf(x, d, row))
		}
	}
	if out == nil {
		return []Laggard{row}
	}
	return out
}

// rowOf returns the row of one consumer, given that of its agent.
func rowOf(x *report, d detail, agentRow Laggard) Laggard {
	row := agentRow
	row.Process = d.Name
	row.Why = d.Why
	row.course = new(agentRow.Course())
	row.course.Workload = d.workload
	if d.Pod != "" {
		row.Pod = d.Pod
		row.PodKey = 0
	}
	fails := func(p program) bool { return p.name == d.Name && p.failure != "" && p.failure != syncwire.FailedCRL }
	switch {
	case x.stream == nil:
		row.Why = "its agent has been disconnected since " + formatMillis(max(x.at, x.closed))
		return row
	case d.narrowed:
		return needingAllRoots(row)
	case d.needsAction, slices.ContainsFunc(x.watched, fails):
		row.course.Ends = ""
	case d.recent:
		row.course.Ends = wait.AtOnce
	case d.Disconnected:
		row.course.Ends = wait.ByExpiry
		row.course.Absent = true
		row.Until = cmp.Or(d.until, row.Until)
	}
	isWatched := slices.ContainsFunc(x.watched, func(p program) bool { return p.name == d.Name })
	if x.remainder != nil && (d.id != "" || isWatched) {
		row.course.Skip = x.offer(d)
	}
	return row
}

// notFollowing returns the rows of the consumers that their agent cannot take through a phase.
func notFollowing(x *report, agentRow Laggard, a *target) (all []Laggard) {
	for _, p := range x.watched {
		if p.failure != "" && (p.untested || p.stuck) {
			d := detail{Name: p.name, Pod: p.pod, Why: statusrecord.NeedsAction + p.why, needsAction: true}
			all = append(all, rowOf(x, d, agentRow))
		}
	}
	for _, d := range x.details {
		switch {
		case d.recent, slices.ContainsFunc(all, func(l Laggard) bool { return l.Process == d.Name && !d.exited }):
			continue
		// It is listed as it is: rowOf gives it the course ByExpiry.
		case d.Disconnected:
		case d.Why != "": // it lags behind its agent already
			d.Why = statusrecord.NeedsAction + d.Why
			d.needsAction = true
		case a.awaitDelivered && d.assurance == syncwire.Delivered:
			d.Why = merelyDelivered
			d.needsAction = true
		default:
			continue
		}
		all = append(all, rowOf(x, d, agentRow))
	}
	return all
}

// needingAllRoots sets the reason and the remedy of a consumer that asks for the roots of only one trust domain. It
// offers no skip, because the consumer would then reject every peer.
func needingAllRoots(one Laggard) Laggard {
	one.Why = "asks for the validation context spiffe://TRUST_DOMAIN, which rejects peers of the other trust domain"
	one.course = &wait.Course{
		Workload: one.course.Workload,
		Remedy:   "change that name to `ROOTCA` in its config, add the new IDs to its SAN matchers, and restart it",
	}
	return one
}
