package evidence

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// Lagging lists for admins the consumers that a rotation waits for, or will wait for. Its methods are safe for
// concurrent use.
type Lagging struct{ lock classifierLock }

// Laggards returns up to limit consumers that are behind the current goal, and counts the others. As in the gate, one
// that another replica has settled does not count, unless it is connected here.
func (g *Lagging) Laggards(now time.Time, limit int) (all []Laggard, omitted int) {
	return g.list(now, limit, func(*entry) bool { return true })
}

// LaggardsAt returns all lagging consumers of one pod or machine. match must judge only by the location, because the
// ledger does not describe the consumers elsewhere.
func (g *Lagging) LaggardsAt(now time.Time, match func(Laggard) bool) []Laggard {
	all, _ := g.list(now, math.MaxInt, func(e *entry) bool { return isAt(e, match) })
	return slices.DeleteFunc(all, func(one Laggard) bool { return !match(one) })
}

// list is Laggards for the entries that keep accepts.
func (g *Lagging) list(now time.Time, limit int, keep func(*entry) bool) (all []Laggard, omitted int) {
	c, unlock := g.lock()
	defer unlock()
	if c.phase.goal.IsZero() {
		return nil, 0
	}
	a := newTarget(c.phase.goal, c.config, now)
	c.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		switch {
		case !v.reason.Waits() || !keep(e):
		case v.here && e.agent.isStandIn: // the agent's own entry names the same consumers
		case !v.here && c.peers.hasSettled(consumer, &c.phase): // it has reached the goal at another replica
		case len(all) >= limit:
			omitted++
		default:
			why, reason := a.explain(e, v)
			all = append(all, laggardRows(e, &a, Laggard{
				Consumer: consumer, Name: e.displayName(), Why: why, Until: time.Unix(int64(v.until), 0),
				Connected: v.here, reason: reason,
			})...)
		}
	})
	return all[:min(len(all), limit)], omitted + max(0, len(all)-limit)
}

// Foresee lists whom a later phase may wait for: each agent, its consumers that will not follow it, and the clients. Of
// the clients that renew, it lists the last one on each host. complete is false if there are more than limit.
func (g *Lagging) Foresee(now time.Time, limit int, newRoot bool) (all []Laggard, complete bool) {
	c, unlock := g.lock()
	defer unlock()
	a := target{
		now: now.UnixMilli(), generation: math.MaxUint64, lifetime: c.config.Lifetime, skips: true, forecast: true,
		awaitDelivered: newRoot && c.config.AwaitDelivered,
	}
	lastByHost := map[string]Laggard{}
	c.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		if !v.reason.Waits() || len(all) > limit {
			return
		}
		row := withCourse(e, locate(e, Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.until), 0), Connected: e.agent.connected(),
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
			for i := 0; i < len(e.agent.reports) && !e.agent.isStandIn; i++ {
				all = append(all, notFollowing(&e.agent.reports[i], row, &a)...)
			}
		default:
			row.Why = cmp.Or(row.Why, a.judge(e, true).why)
			all = append(all, row)
		}
	})
	all = slices.AppendSeq(all, maps.Values(lastByHost))
	return all[:min(len(all), limit)], len(all) <= limit
}
