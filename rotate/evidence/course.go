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

// This file foresees how each consumer gets past the gates. No gate depends on that.

// briefAbsence is how long a healthy agent is away when it reconnects, as each does after a root rotation.
const briefAbsence = 3 * time.Second

// renewal is when an agent renews its own SVIDs from one issuer, in seconds.
type renewal struct {
	issuer                uint64
	first, last, interval uint32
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

// renewals returns those that the agent has reported. A snapshot and istiod have none, so theirs are estimated from the
// default lifetime.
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

// noteRenewal sets remainder.renewed, given the agent's earlier reports.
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

// withCourse completes the row of a whole client or agent, which must be located.
func (e *entry) withCourse(whole Laggard, a *target) Laggard {
	c := &wait.Course{Ends: wait.ByExpiry, Skip: wait.Consumer(whole.Consumer)}
	location := wait.Skip("machine " + e.origin.Machine)
	if e.origin.NodeAgent && e.origin.Machine == "" {
		location = wait.Skip("node " + whole.Node)
	}
	if location.Valid() && !e.standIn {
		c.Skip = location
	}
	justLeft := func(x report) bool { return x.closed > a.now-briefAbsence.Milliseconds() }
	switch {
	case whole.reason == wait.NeedsAction:
		c.Ends = ""
	case e.client != nil && len(e.issued) > 0:
		last := e.issued[len(e.issued)-1]
		c.Ends = wait.ByCalls
		c.Interval = time.Unix(int64(last.until), 0).Sub(time.UnixMilli(last.at)) / 2
		c.Renewals = []time.Time{time.UnixMilli(last.at).Add(c.Interval)}
	case e.connected(), slices.ContainsFunc(e.reports, justLeft):
		c.Ends = wait.ByAgent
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
	if e.standIn && !e.connected() {
		whole.Why = "the agent stopped while it could not write its disk, so it has no record of them"
		c.Remedy = "let their SVIDs expire"
	}
	whole.course = c
	return whole
}

// rowOf returns the row of one consumer, given that of its agent.
func (x *report) rowOf(d detail, whole Laggard) Laggard {
	one := whole
	one.Process = d.Name
	one.Why = d.Why
	one.course = new(whole.Course())
	one.course.Workload = d.workload
	if d.Pod != "" {
		one.Pod = d.Pod
		one.PodKey = 0
	}
	fails := func(p program) bool { return p.name == d.Name && p.failure != "" }
	switch {
	case x.stream == nil:
		one.Why = "its agent has been disconnected since " + formatMillis(max(x.at, x.closed))
		return one
	case d.narrowed:
		return needingAllRoots(one)
	case d.needsAction, slices.ContainsFunc(x.watched, fails):
		one.course.Ends = ""
	case d.recent:
		one.course.Ends = wait.AtOnce
	case d.Disconnected:
		one.course.Ends = wait.ByExpiry
		one.Until = cmp.Or(d.until, one.Until)
	}
	isWatched := slices.ContainsFunc(x.watched, func(p program) bool { return p.name == d.Name })
	if x.remainder != nil && (d.id != "" || isWatched) {
		one.course.Skip = x.offer(d)
	}
	return one
}

// Foresee lists whom a later phase may wait for: each agent, its consumers that will not follow it, and the clients. Of
// the clients that renew, it lists the last one on each host. whole is false if there are more than limit.
func (l *Ledger) Foresee(now time.Time, limit int, newRoot bool) (all []Laggard, whole bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := target{
		now: now.UnixMilli(), generation: math.MaxUint64, lifetime: l.config.Lifetime, skips: true, forecast: true,
		awaitDelivered: newRoot && l.config.AwaitDelivered,
	}
	lastIn := map[string]Laggard{}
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
			if row.Until.After(lastIn[location].Until) {
				lastIn[location] = row
			}
		case wait.ByAgent:
			all = append(all, row)
			for i := 0; i < len(e.reports) && !e.standIn; i++ {
				all = append(all, e.reports[i].notFollowing(row, &a)...)
			}
		default:
			row.Why = cmp.Or(row.Why, e.judge(&a, true).why)
			all = append(all, row)
		}
	})
	all = slices.AppendSeq(all, maps.Values(lastIn))
	return all[:min(len(all), limit)], len(all) <= limit
}

// notFollowing returns the rows of the consumers that their agent cannot take through a phase.
func (x *report) notFollowing(whole Laggard, a *target) (all []Laggard) {
	for _, p := range x.watched {
		if p.failure != "" && (p.untested || p.stuck) {
			d := detail{Name: p.name, Pod: p.pod, Why: statusrecord.NeedsAction + p.why, needsAction: true}
			all = append(all, x.rowOf(d, whole))
		}
	}
	for _, d := range x.details {
		switch {
		case d.recent, slices.ContainsFunc(all, func(l Laggard) bool { return l.Process == d.Name && !d.exited }):
			continue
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
		all = append(all, x.rowOf(d, whole))
	}
	return all
}

// OneDomain returns up to limit connected consumers that ask for the validation context spiffe://TRUST_DOMAIN. Each
// would hold a migration until it is corrected.
func (l *Ledger) OneDomain(limit int) (all []Laggard) {
	l.each(func(consumer uint64, e *entry) {
		for i := 0; i < len(e.reports) && !e.standIn; i++ {
			x := &e.reports[i]
			for _, d := range x.details {
				if d.oneDomain && x.stream != nil && len(all) < limit {
					whole := e.locate(Laggard{Consumer: consumer, Name: e.displayName(), Connected: true})
					all = append(all, needingAllRoots(x.rowOf(d, whole)))
				}
			}
		}
	})
	return all
}

// needingAllRoots completes the row of such a consumer. It has no skip, because the consumer would then reject every
// peer.
func needingAllRoots(one Laggard) Laggard {
	one.Why = "asks for the validation context spiffe://TRUST_DOMAIN, which rejects peers of the other trust domain"
	one.course = &wait.Course{
		Workload: one.course.Workload,
		Remedy:   "change that name to `ROOTCA` in its config, add the new IDs to its SAN matchers, and restart it",
	}
	return one
}
