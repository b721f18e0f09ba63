package ecds

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// A proxy logs a dry run's decision when a connection or request ends, and has none for those that are older than the
// dry run. So the agent reviews each open one also as if the dry runs were enforced, and marks the connections that it
// would close. The proxy logs a marked connection at each report, until the agent hides the mark. Reports carry the
// mark, so the agent keeps nothing about a connection.

const (
	// showStreams is how long the mark of an HTTP connection is shown. Each of its streams has a report within 10 s of
	// the order's arrival.
	showStreams = 10*time.Second + maxUnsent + time.Second
	// A connection is logged again after repeatMark, because logs are rotated. For a stream that has begun since its last
	// mark, that happens after repeatForStream.
	repeatMark, repeatForStream = 10 * time.Minute, time.Minute
)

// rehearsal is what a workload's policies would be if some of their dry runs were enforced.
type rehearsal struct {
	*policies
	// describe fills in the fields of the log that name this kind of dry run.
	describe func(m *closer.Mark, next *policies, o *open)
}

// rehearse returns a rehearsal for each kind of dry run that the set has: DENY, ALLOW, and Linkerd's audit mode.
func (p *policies) rehearse() (all []rehearsal) {
	set := p.effective.Set()
	add := func(next *policy.Set, describe func(*closer.Mark, *policies, *open)) {
		if next == nil {
			return
		}
		e, err := policy.NewEffective(next)
		if err != nil { // only at the limits of a set, where enforcing fails too
			return
		}
		// Every connection that is open now would be older than that update.
		u := &update{number: p.number + 1, arrived: time.Now().AddDate(100, 0, 0)}
		all = append(all, rehearsal{&policies{effective: e, history: historyOf(next).after(p.history, u)}, describe})
	}
	add(withEnforced(set, policy.Deny), func(m *closer.Mark, next *policies, o *open) {
		m.Deny = cmp.Or(next.denyingRule(o), "denied")
	})
	add(withEnforced(set, policy.Allow), func(m *closer.Mark, _ *policies, _ *open) { m.Allow = "denied" })
	add(withoutAudit(set), func(m *closer.Mark, _ *policies, _ *open) { m.Audit = policy.DefaultAudit })
	return all
}

// withEnforced returns a set in which the valid dry runs of an action are enforced, or nil if it has none.
func withEnforced(set *policy.Set, action policy.Action) *policy.Set {
	dry := func(a *policy.Authorization) bool { return a.DryRun && a.Broken == "" && a.Action == action }
	if !slices.ContainsFunc(set.Authorizations, dry) {
		return nil
	}
	next := *set
	next.Authorizations = collect.Map(set.Authorizations, func(a *policy.Authorization) *policy.Authorization {
		if dry(a) {
			a = new(*a)
			a.DryRun = false
		}
		return a
	})
	return &next
}

// withoutAudit returns a set whose ports deny the clients that they now only audit, or nil if no port does.
func withoutAudit(set *policy.Set) *policy.Set {
	found := false
	without := func(grants []*policy.Grant) []*policy.Grant {
		kept := collect.Filter(grants, func(g *policy.Grant) bool { return g.Ref != policy.Default(policy.DefaultAudit) })
		found = found || len(kept) < len(grants)
		return kept
	}
	next := *set
	next.Ports = collect.Map(set.Ports, func(port policy.PortPolicy) policy.PortPolicy {
		port.Grants = without(port.Grants)
		port.Routes = collect.Map(port.Routes, func(r *policy.Route) *policy.Route {
			r = new(*r)
			r.Grants = without(r.Grants)
			return r
		})
		return port
	})
	if !found {
		return nil
	}
	return &next
}

// denyingRule returns Envoy's name for the DENY rule that closes a connection, or "" if no single rule does.
func (p *policies) denyingRule(o *open) string {
	v := variant{unknowns: o.unknown, http: o.Request != nil}
	if d := p.decide(v, o.Query); d.Outcome == policy.Denied && d.Policy != nil {
		return envoy.RuleName(*d.Policy, d.Rule)
	}
	if c := p.missed(o, v.with(addedDenies), p.history.added); c != nil {
		return envoy.RuleName(c.ref, c.index)
	}
	return ""
}

// nextMark returns the new mark of a connection that stays open, and false if it keeps the one that it has.
func (p *policies) nextMark(e *report, o *open, now time.Time) (closer.Mark, bool) {
	last := e.mark.Time
	age := now.Sub(last).Abs() // the clock may have been set back
	if e.mark.Shown {
		return closer.Mark{Time: last}, e.request == nil || age >= showStreams
	}
	newStream := o.began.After(last) && age >= repeatForStream
	if !last.Before(p.arrived) && age < repeatMark && !newStream {
		return closer.Mark{}, false
	}
	p.rehearsed.Do(func() { p.rehearsals = p.rehearse() })
	for _, r := range p.rehearsals {
		if reason := r.reasonToClose(e, o, false); reason != "" {
			m := closer.Mark{Shown: true, Time: now, Why: reason}
			r.describe(&m, r.policies, o)
			return m, true
		}
	}
	return closer.Mark{}, false
}

// reviewDryRun updates the mark of a connection that stays open. It never waits, because that would delay the orders to
// close: an order without room is given again at the next report.
func (w *Workload) reviewDryRun(p *policies, e *report, o *open) {
	if !e.markable || p == nil || p.effective == nil {
		return
	}
	if m, changed := p.nextMark(e, o, time.Now()); changed {
		w.order(&w.marking, e.markHandle, m.Text())
	}
}
