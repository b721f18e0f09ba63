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
	"github.com/chancery-project/chancery/trust"
)

// consumersGate decides GateConsumers. It waits for the consumers that have not reached the phase's goal.
type consumersGate struct {
	doc      *document.Document
	rotation *document.Rotation
	goal     document.Goal
	now      time.Time

	status  *replicaStatus
	reports *phaseReports
}

func newConsumersGate(in *phaseInput) *consumersGate {
	return &consumersGate{
		doc: in.doc, rotation: in.rotation, goal: in.goal, now: in.now, status: newReplicaStatus(in),
		reports: newPhaseReports(in),
	}
}

// evaluate waits until every live replica has a record that covers the phase, and no such record lists a lagging
// consumer. Records of dead replicas count too, because they stay valid. A consumer counts until the last certificate
// that it may hold expires (decisions D1, D2).
func (cg *consumersGate) evaluate() Gate {
	g := Gate{Name: GateConsumers}
	// unreported is set if a live replica has not reported for this phase. The end of the wait is then unknown.
	unreported := false
	for _, l := range cg.doc.Live() {
		if n := cg.status.record(l.Replica); !cg.reports.coversPhase(n) {
			unreported = true
			g.add(cg.reports.forReplica(l.Replica, "has not reported its consumers yet"))
		} else {
			g.Want += n.Evidence.Total
		}
	}
	behind := cg.reports.lagging()
	why := cg.reports.laggingReasons()
	limit := cg.reports.absenceLimit()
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
	waits, lines := cg.describeLagging(behind, why)
	g.waits = append(g.waits, waits...)
	g.Waiting = append(g.Waiting, lines...)
	g.omitted = len(behind) - len(lines)
	unbounded := slices.ContainsFunc(behind, func(b statusrecord.Behind) bool {
		return cg.isUnbounded(b, why[b.Consumer])
	})
	if unbounded {
		g.Until = time.Time{}
	}
	g.Passed = !unreported && n == 0 && len(cg.doc.Live()) > 0
	for _, n := range cg.reports.records() { // consumers that a replica cannot name count too (decision D2)
		if until := n.Evidence.Lost.Add(clockSkew); !n.Evidence.Lost.IsZero() && cg.now.Before(until) {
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
func (cg *consumersGate) isUnbounded(b statusrecord.Behind, l statusrecord.Laggard) bool {
	keepsRenewing := b.Here && cg.goal.Generation > 0 && l.Cause() != wait.OnlyExited
	return keepsRenewing || needsAction(l)
}

// describeLagging returns a wait and a line for at most maxWaiting lagging consumers, by displayRank and expiry. It
// does not sort or format the others, because it runs every second and there may be tens of thousands.
func (cg *consumersGate) describeLagging(behind []statusrecord.Behind,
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
		if !cg.isUnbounded(b, l) {
			w.Until = b.Until
			line += " (waiting until " + text.Time(b.Until) + " at the latest)"
		}
		if !needsAction(l) { // a phase's first records also list those that follow at once
			w.Expected = cmp.Or(promptly(cg.rotation, cg.now), w.Until)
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

// Presents describes some of the consumers that hold a certificate of a migration's old trust domain, and counts all of
// them. They are known only in the phases issue and reissue.
func Presents(d *document.Document, td trust.Domain, e Evidence, now time.Time) (names []string, total uint64) {
	in := newPhaseInput(d, td, e, now)
	if in == nil || in.rotation.Migration == nil || len(in.goal.Leave) == 0 {
		return nil, 0
	}
	reports := newPhaseReports(in)
	behind := reports.lagging()
	_, names = newConsumersGate(in).describeLagging(behind, reports.laggingReasons())
	return names, uint64(len(behind))
}
