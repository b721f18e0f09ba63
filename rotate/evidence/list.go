package evidence

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file lists the ledger's clients and lagging consumers for admins.

// Holding is the last certificate of a client without a consumer table. It must not be changed.
type Holding struct {
	Client *Client
	Leaf   *Leaf
	Issued time.Time
}

// Holdings returns the clients whose last certificate from this replica has not expired, and is not known to have been
// replaced. It locks one shard at a time.
func (l *Ledger) Holdings(now time.Time) (all []Holding) {
	l.each(func(_ uint64, e *entry) {
		if e.holder != nil && e.latest != nil && len(e.issued) > 0 && now.Before(e.latest.NotAfter) {
			all = append(all, Holding{e.holder, e.latest, time.UnixMilli(e.respondedAt)})
		}
	})
	return all
}

// Laggard is a client or an agent that a rotation waits for, or one consumer of such an agent.
type Laggard struct {
	Consumer  uint64
	Name, Why string
	Until     time.Time
	Connected bool
	// Pod is NAMESPACE/NAME as far as the ledger knows it. Otherwise PodKey, unless it is 0, identifies the pod.
	Pod    string
	PodKey uint64
	// Node is CLUSTER/NAME. Process names one consumer of an agent. Each may be empty.
	Node, Machine, Process string

	reason wait.Reason  // set for a client or an agent as a whole
	course *wait.Course // how the wait ends; may be nil
}

// String describes the laggard and its reason in one line.
func (l Laggard) String() string {
	if l.Process == "" {
		return l.Name + ": " + l.Why
	}
	return l.Name + ": " + l.Process + ": " + l.Why
}

// Laggards returns up to limit consumers that are behind the current goal, and counts the others. As in the gate, one
// that another replica has settled does not count, unless it is connected here.
func (l *Ledger) Laggards(now time.Time, limit int) (all []Laggard, omitted int) {
	return l.listLaggards(now, limit, func(*entry) bool { return true })
}

// LaggardsAt returns all lagging consumers of one pod or machine. match must judge only by the location, because the
// ledger does not describe the consumers elsewhere.
func (l *Ledger) LaggardsAt(now time.Time, match func(Laggard) bool) []Laggard {
	all, _ := l.listLaggards(now, math.MaxInt, func(e *entry) bool { return e.isAt(match) })
	return slices.DeleteFunc(all, func(one Laggard) bool { return !match(one) })
}

// isAt reports whether the location of an entry matches, or that of any pod that its reports name.
func (e *entry) isAt(match func(Laggard) bool) bool {
	at := e.locate(Laggard{})
	found := match(at)
	try := func(pod string) {
		at.Pod = pod
		found = found || (pod != "" && match(at))
	}
	for i := range e.reports {
		x := &e.reports[i]
		for _, d := range x.details {
			try(d.Pod)
		}
		for _, p := range x.watched {
			try(p.pod)
		}
		for _, pod := range x.pods {
			try(pod)
		}
	}
	return found
}

// listLaggards is Laggards for the entries that keep accepts.
func (l *Ledger) listLaggards(now time.Time, limit int, keep func(*entry) bool) (all []Laggard, omitted int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.goal.IsZero() {
		return nil, 0
	}
	a := l.targetOf(l.goal, now)
	l.eachClassified(a, func(consumer uint64, e *entry, v verdict) {
		switch {
		case !v.reason.Waits() || !keep(e):
		case v.here && e.isStandIn: // the agent's own entry names the same consumers
		case !v.here && l.settledElsewhere(consumer): // it has reached the goal at another replica
		case len(all) >= limit:
			omitted++
		default:
			why, reason := e.explain(&a, v)
			all = append(all, e.laggards(&a, Laggard{
				Consumer: consumer, Name: e.displayName(), Why: why, Until: time.Unix(int64(v.until), 0),
				Connected: v.here, reason: reason,
			})...)
		}
	})
	return all[:min(len(all), limit)], omitted + max(0, len(all)-limit)
}

// settledElsewhere reports whether another replica has settled a consumer for the current goal. The caller holds mu.
func (l *Ledger) settledElsewhere(consumer uint64) bool {
	if _, settled := l.window.settled[consumer]; settled {
		return true
	}
	for i := range l.peerRecords {
		if n := &l.peerRecords[i]; n.Acknowledged >= l.since && n.Evidence.Goal.Equal(l.goal) {
			if _, settled := slices.BinarySearch(n.Evidence.Settled, consumer); settled {
				return true
			}
		}
	}
	return false
}

// locate adds the consumer's node, machine and pod.
func (e *entry) locate(row Laggard) Laggard {
	row.Node = e.origin.node()
	row.Machine = e.origin.Machine
	if e.holder != nil {
		row.Pod = e.holder.CallerPod
		row.Machine = e.holder.Machine
		if row.Machine == "" {
			row.Node = e.holder.Location
		}
	}
	if !e.origin.NodeAgent {
		row.Pod = cmp.Or(row.Pod, e.origin.PodName)
		if e.pod != severalPods {
			row.PodKey = e.pod
		}
	}
	return row
}

// laggards expands the row of an agent to one row for each lagging consumer that the agent has described. If there is
// none, it returns the entry's own row.
func (e *entry) laggards(a *target, row Laggard) (out []Laggard) {
	row = e.withCourse(e.locate(row), a)
	if e.isStandIn { // its report may name programs that have caught up since
		return []Laggard{row}
	}
	for i := range e.reports {
		x := &e.reports[i]
		for _, d := range x.lagging(a) {
			out = append(out, x.rowOf(d, row))
		}
	}
	if out == nil {
		return []Laggard{row}
	}
	return out
}

// LiveHoldings is Holdings for the clients in pods that renew by themselves. It omits those whose identity is revoked,
// and those whose pod, or whose workload on a node, is known to be gone.
func (l *Ledger) LiveHoldings(now time.Time) []Holding {
	l.mu.Lock()
	isRunning := l.running
	l.mu.Unlock()
	return slices.DeleteFunc(l.Holdings(now), func(h Holding) bool {
		if !h.Client.Renews || h.Client.CallerPod == "" {
			return true
		}
		if isRunning == nil {
			return false
		}
		running, known := isRunning(*h.Client)
		return known && !running
	})
}
