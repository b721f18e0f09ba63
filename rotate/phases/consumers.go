package phases

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has the gate consumers. It joins the status records of all replicas to find the consumers that have not
// reached the phase's goal.

// consumers waits until every live replica has a record that covers the phase, and no such record lists a lagging
// consumer. Records of dead replicas count too, because they stay valid. A consumer counts until the last certificate
// that it may hold expires (decisions D1, D2).
func (v *view) consumers() Gate {
	g := Gate{Name: GateConsumers}
	// unreported is set if a live replica has not reported for this phase. The end of the wait is then unknown.
	unreported := false
	for _, l := range v.d.Live() {
		if n := v.record(l.Replica); !v.coversPhase(n) {
			unreported = true
			g.add(v.forReplica(l.Replica, "has not reported its consumers yet"))
		} else {
			g.Want += n.Evidence.Total
		}
	}
	behind := v.lagging()
	why := v.laggingReasons()
	limit := v.absenceLimit()
	for i := range behind {
		b := &behind[i]
		if !b.Here || why[b.Consumer].Cause() == wait.OnlyExited {
			b.Until = limit(b.Until)
		}
		g.Until = clock.Later(g.Until, b.Until.Add(clockSkew))
		if unreported {
			g.Until = time.Time{}
		}
	}
	n := uint64(len(behind))
	g.Want = max(g.Want, n)
	g.Have = g.Want - n
	waits, lines := v.describeLagging(behind, why)
	g.waits = append(g.waits, waits...)
	g.Waiting = append(g.Waiting, lines...)
	g.omitted = len(behind) - len(lines)
	unbounded := slices.ContainsFunc(behind, func(b statusrecord.Behind) bool { return v.isUnbounded(b, why[b.Consumer]) })
	if unbounded {
		g.Until = time.Time{}
	}
	g.Passed = !unreported && n == 0 && len(v.d.Live()) > 0
	for _, n := range v.phaseRecords() { // consumers that a replica cannot name count too (decision D2)
		if until := n.Evidence.Lost.Add(clockSkew); !n.Evidence.Lost.IsZero() && v.now.Before(until) {
			g.Passed = false
			until = limit(until)
			g.add(wait.Wait{Who: "unknown consumers", Expected: until, Until: until, Why: fmt.Sprintf(
				"replica %s has lost track of some consumers, after a restart or because there are too many; they "+
					"count until %s", n.Replica, text.Time(limit(n.Evidence.Lost)))})
			if !unreported && !unbounded {
				g.Until = clock.Later(g.Until, until)
			}
		}
	}
	return g
}

// isUnbounded reports whether a consumer's expiry does not bound the wait for it. A connected agent renews its
// certificates whether or not it ever takes the roots, but not those of programs that have exited.
func (v *view) isUnbounded(b statusrecord.Behind, l statusrecord.Laggard) bool {
	keepsRenewing := b.Here && v.goal.Generation > 0 && l.Cause() != wait.OnlyExited
	return keepsRenewing || needsAction(l)
}

// lagging returns the consumers that have not reached the goal, sorted by ID: the union of the Behind sets of all
// records that cover the phase, without expired consumers and those that a replica has settled. A consumer that is
// connected to a live replica and reports itself as lagging cannot be settled, because that report is newer.
func (v *view) lagging() []statusrecord.Behind {
	var all []statusrecord.Behind
	settled := map[uint64]bool{}
	for _, n := range v.phaseRecords() {
		live := v.isLive(n.Replica)
		set := make([]statusrecord.Behind, 0, len(n.Evidence.Behind))
		for _, b := range n.Evidence.Behind {
			b.Here = b.Here && live
			if v.now.Before(b.Until.Add(clockSkew)) {
				set = append(set, b)
			}
		}
		all = union(all, set)
		for _, c := range n.Evidence.Settled {
			settled[c] = true
		}
	}
	skips := v.r.Skips() // the ledgers apply them too, but a dead replica's record does not change
	return slices.DeleteFunc(all, func(b statusrecord.Behind) bool {
		skipped := len(skips) > 0 && slices.Contains(skips, wait.Consumer(b.Consumer))
		return skipped || (!b.Here && settled[b.Consumer])
	})
}

// union merges two sets that are sorted by consumer. A consumer that is in both counts until the later time.
func union(a, b []statusrecord.Behind) []statusrecord.Behind {
	if len(a) == 0 {
		return b
	}
	out := make([]statusrecord.Behind, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		x := a[0]
		y := b[0]
		switch {
		case x.Consumer < y.Consumer:
			out = append(out, x)
			a = a[1:]
		case x.Consumer > y.Consumer:
			out = append(out, y)
			b = b[1:]
		default:
			x.Until = clock.Later(x.Until, y.Until)
			x.Here = x.Here || y.Here
			out = append(out, x)
			a = a[1:]
			b = b[1:]
		}
	}
	return append(append(out, a...), b...)
}

// selfReported reports whether a record lists a consumer as lagging based on the consumer's own report.
func selfReported(n *statusrecord.Record, consumer uint64) bool {
	i, found := slices.BinarySearchFunc(n.Evidence.Behind, consumer,
		func(b statusrecord.Behind, c uint64) int { return cmp.Compare(b.Consumer, c) })
	return found && n.Evidence.Behind[i].Here
}

func (v *view) isLive(replica string) bool {
	return slices.ContainsFunc(v.d.Live(), func(l document.LogState) bool { return l.Replica == replica })
}

// phaseRecords returns the records that cover the phase, one for each live or dead replica in the document. It
// omits a dead replica whose consumers the rotation has left behind.
func (v *view) phaseRecords() []*statusrecord.Record {
	var all []*statusrecord.Record
	names := map[string]bool{}
	for _, l := range v.d.Logs {
		left := v.leavesConsumersOf(&l) && !v.isLive(l.Replica)
		if n := v.record(l.Replica); !names[l.Replica] && !left && v.coversPhase(n) {
			all = append(all, n)
		}
		names[l.Replica] = true
	}
	return all
}

// laggingReasons returns the name and the reason of each consumer that a record has in its sample.
func (v *view) laggingReasons() map[uint64]statusrecord.Laggard {
	why := map[uint64]statusrecord.Laggard{}
	records := v.phaseRecords()
	for _, n := range records {
		for _, l := range n.Evidence.Sample {
			// The consumer's own report overrides what another replica infers.
			if selfReported(n, l.Consumer) ||
				!slices.ContainsFunc(records, func(o *statusrecord.Record) bool { return selfReported(o, l.Consumer) }) {
				why[l.Consumer] = l
			}
		}
	}
	return why
}

// describeLagging returns a wait and a line for at most maxWaiting lagging consumers, by displayRank and expiry. It
// does not sort or format the others, because it runs every second and there may be tens of thousands.
func (v *view) describeLagging(behind []statusrecord.Behind,
	why map[uint64]statusrecord.Laggard) (waits []wait.Wait, lines []string) {
	order := func(a, b statusrecord.Behind) int {
		return cmp.Or(cmp.Compare(displayRank(why[a.Consumer]), displayRank(why[b.Consumer])), a.Until.Compare(b.Until),
			cmp.Compare(a.Consumer, b.Consumer))
	}
	var first []statusrecord.Behind // sorted by order
	for _, b := range behind {
		if len(first) == maxWaiting && order(b, first[maxWaiting-1]) > 0 {
			continue
		}
		i, _ := slices.BinarySearchFunc(first, b, order)
		first = slices.Insert(first[:min(len(first), maxWaiting-1)], min(i, maxWaiting-1), b)
	}
	for _, b := range first {
		l := why[b.Consumer]
		skip := wait.Consumer(b.Consumer)
		w := wait.Wait{Consumer: b.Consumer, Who: cmp.Or(l.Name, skip.String()), Why: l.Why}
		line := strings.TrimSuffix(w.Who+": "+w.Why, ": ")
		if !v.isUnbounded(b, l) {
			w.Until = b.Until
			line += " (waiting until " + text.Time(b.Until) + " at the latest)"
		}
		if !needsAction(l) { // a phase's first records also list those that follow at once
			w.Expected = cmp.Or(v.promptly(), w.Until)
		}
		waits = append(waits, w)
		lines = append(lines, line)
	}
	return waits, lines
}

func needsAction(l statusrecord.Laggard) bool { return l.Cause() == wait.NeedsAction }

// displayRank orders consumers: those that need action, then those with a reason, then the rest.
func displayRank(l statusrecord.Laggard) int {
	switch {
	case needsAction(l):
		return 0
	case l != statusrecord.Laggard{}:
		return 1
	}
	return 2
}
