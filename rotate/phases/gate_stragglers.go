package phases

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// stragglersGate decides GateStragglers.
type stragglersGate struct {
	doc  *document.Document
	goal document.Goal
	now  time.Time

	status  *replicaStatus
	reports *phaseReports
}

func newStragglersGate(in *phaseInput) *stragglersGate {
	return &stragglersGate{
		doc: in.doc, goal: in.goal, now: in.now, status: newReplicaStatus(in), reports: newPhaseReports(in),
	}
}

// evaluate waits for the certificates that dead replicas may have issued to consumers that no status record lists
// (decision D2). The gate appears only while it waits.
//
// It does not wait for a replica that the recovery from a theft has retired, because that would protect the thief's
// certificates too. The agents that return report what they hold, and the consumers gate waits for that.
func (sg *stragglersGate) evaluate() Gate {
	g := Gate{Name: GateStragglers, Passed: true}
	names := collect.Set(sg.doc.Live(), func(l document.LogState) string { return l.Replica })
	for i := range sg.doc.Logs {
		l := &sg.doc.Logs[i]
		if l.DeclaredDead == nil || sg.status.retired(l) || sg.reports.leavesConsumersOf(l) {
			continue
		}
		covered := sg.reports.coversPhase(sg.status.record(l.Replica))
		until, why := sg.status.stragglersUntil(l, sg.goal, names[l.Replica], covered)
		if !sg.now.Before(until) {
			continue
		}
		g.Passed = false
		g.Until = clock.Later(g.Until, sg.reports.absenceLimit()(until))
		who := "replica " + l.Replica
		if names[l.Replica] {
			who = "an earlier instance of " + who
		}
		g.Waiting = append(g.Waiting, fmt.Sprintf("%s was declared dead; %s until %s", who, why, text.Time(until)))
	}
	if g.Passed {
		return Gate{}
	}
	return g
}

// StragglersUntil returns until when the replicas that were declared dead would hold up a rotation that starts now, or
// zero if they would not.
func StragglersUntil(d *document.Document, e Evidence, now time.Time) time.Time {
	in := beforeAnyReport(&phaseInput{doc: d, evidence: e, now: now}) // no status record covers a future phase
	return newStragglersGate(in).evaluate().Until
}
