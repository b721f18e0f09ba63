package evidence

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file predicts how the wait for each consumer ends, which is its course: by a renewal, through its agent, by
// expiry, or only with an admin's help (an empty Course.Ends). A row is a Laggard. It describes either an entry, which
// is a client or an agent, or one consumer of an agent. The predictions are for display, and no gate depends on them.

// briefAbsence is how long a healthy agent is away when it reconnects, as each does after a root rotation.
const briefAbsence = 3 * time.Second

// renewal is when an agent renews its own SVIDs from one issuer, in seconds.
type renewal struct {
	issuer                uint64
	first, last, interval uint32 // the earliest and the latest renewal, and half of the lifetime
}

func renewalsOf(m *chanceryv1.ConsumersState) (all []renewal) {
	for _, h := range m.GetHeld() {
		if own := h.GetOwn(); own != nil {
			all = append(all, renewal{
				issuer: delivered.IssuerKey(h.GetIssuer()), interval: uint32(own.GetLifetime().GetSeconds() / 2),
				first: uint32(own.GetFirstRenewal().GetSeconds()), last: uint32(own.GetLastRenewal().GetSeconds()),
			})
		}
	}
	return all
}

// renewals returns the renewal times that the agent has reported. A report from a snapshot or from istiod has none, so
// they are estimated as half of the default lifetime before expiry.
func (x *report) renewals(lifetime time.Duration) (all []renewal) {
	if x.remainder != nil {
		return x.remainder.renewals
	}
	half := uint32(lifetime.Seconds() / 2)
	for _, h := range x.held {
		all = append(all, renewal{h.issuer, h.until - half, h.until - half, half})
	}
	return all
}

// noteRenewal sets remainder.renewed to the time of this report if an issuer of the agent's own SVIDs has disappeared
// since an earlier report. Otherwise it keeps the earlier value.
func (x *report) noteRenewal(earlier []report) {
	if x.remainder == nil {
		return
	}
	isDone := func(was renewal) bool {
		return !slices.ContainsFunc(x.remainder.renewals, func(r renewal) bool { return r.issuer == was.issuer })
	}
	for _, o := range earlier {
		switch {
		case o.remainder == nil:
		case slices.ContainsFunc(o.remainder.renewals, isDone):
			x.remainder.renewed = time.UnixMilli(x.at)
		default:
			x.remainder.renewed = clock.Later(x.remainder.renewed, o.remainder.renewed)
		}
	}
}

// Course says how the wait for a laggard ends.
func (l Laggard) Course() wait.Course { return *cmp.Or(l.course, new(wait.Course)) }

// withCourse adds the course to the row of an entry. The row must have passed through locate.
func (e *entry) withCourse(row Laggard, a *target) Laggard {
	c := &wait.Course{Ends: wait.ByExpiry, Skip: wait.Consumer(row.Consumer)}
	location := wait.Skip("machine " + e.origin.Machine)
	if e.origin.NodeAgent && e.origin.Machine == "" {
		location = wait.Skip("node " + row.Node)
	}
	if location.Valid() && !e.isStandIn {
		c.Skip = location
	}
	justLeft := func(x report) bool { return x.closed > a.now-briefAbsence.Milliseconds() }
	switch {
	case row.reason == wait.NeedsAction:
		c.Ends = ""
	case e.client != nil && len(e.issued) > 0:
		last := e.issued[len(e.issued)-1]
		c.Ends = wait.ByCalls
		c.Interval = time.Unix(int64(last.until), 0).Sub(time.UnixMilli(last.at)) / 2
		c.Renewals = []time.Time{time.UnixMilli(last.at).Add(c.Interval)}
	case e.connected(), slices.ContainsFunc(e.reports, justLeft):
		c.Ends = wait.ByAgent
	default:
		c.Absent = e.agent || isCommand(e.holder)
	}
	for _, x := range e.reports {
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
	if e.isStandIn && !e.connected() {
		row.Why = "the agent stopped while it could not write its disk, so it has no record of them"
		c.Remedy = "let their SVIDs expire"
	}
	row.course = c
	return row
}

// rowOf returns the row of one consumer, given that of its agent.
func (x *report) rowOf(d detail, agentRow Laggard) Laggard {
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

// Foresee lists whom a later phase may wait for: each agent, its consumers that will not follow it, and the clients. Of
// the clients that renew, it lists the last one on each host. complete is false if there are more than limit.
func (l *Ledger) Foresee(now time.Time, limit int, newRoot bool) (all []Laggard, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := target{
		now: now.UnixMilli(), generation: math.MaxUint64, lifetime: l.config.Lifetime, skips: true, forecast: true,
		awaitDelivered: newRoot && l.config.AwaitDelivered,
	}
	lastByHost := map[string]Laggard{}
	l.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		if !v.reason.Waits() || len(all) > limit {
			return
		}
		row := e.withCourse(e.locate(Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.until), 0), Connected: e.connected(),
		}), &a)
		switch location := row.Node + " " + row.Machine; row.course.Ends {
		case wait.ByCalls:
			if a.awaitDelivered {
				row.course.Ends = ""
				row.Why = merelyDelivered
			}
			if row.Until.After(lastByHost[location].Until) {
				lastByHost[location] = row
			}
		case wait.ByAgent:
			all = append(all, row)
			for i := 0; i < len(e.reports) && !e.isStandIn; i++ {
				all = append(all, e.reports[i].notFollowing(row, &a)...)
			}
		default:
			row.Why = cmp.Or(row.Why, e.judge(&a, true).why)
			all = append(all, row)
		}
	})
	all = slices.AppendSeq(all, maps.Values(lastByHost))
	return all[:min(len(all), limit)], len(all) <= limit
}

// notFollowing returns the rows of the consumers that their agent cannot take through a phase.
func (x *report) notFollowing(agentRow Laggard, a *target) (all []Laggard) {
	for _, p := range x.watched {
		if p.failure != "" && (p.untested || p.stuck) {
			d := detail{Name: p.name, Pod: p.pod, Why: statusrecord.NeedsAction + p.why, needsAction: true}
			all = append(all, x.rowOf(d, agentRow))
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
		all = append(all, x.rowOf(d, agentRow))
	}
	return all
}

// OneDomain returns up to limit connected consumers that ask for the validation context spiffe://TRUST_DOMAIN. Each
// would hold a migration until it is corrected.
func (l *Ledger) OneDomain(limit int) (all []Laggard) {
	l.each(func(consumer uint64, e *entry) {
		for i := 0; i < len(e.reports) && !e.isStandIn; i++ {
			x := &e.reports[i]
			for _, d := range x.details {
				if d.oneDomain && x.stream != nil && len(all) < limit {
					agentRow := e.locate(Laggard{Consumer: consumer, Name: e.displayName(), Connected: true})
					all = append(all, needingAllRoots(x.rowOf(d, agentRow)))
				}
			}
		}
	})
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
