package phases

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// phaseReports joins the status records that cover the current phase.
type phaseReports struct {
	doc      *document.Document
	state    *document.DomainState
	rotation *document.Rotation
	goal     document.Goal
	now      time.Time

	status *replicaStatus
}

func newPhaseReports(in *phaseInput) *phaseReports {
	return &phaseReports{
		doc: in.doc, state: in.state, rotation: in.rotation, goal: in.goal, now: in.now, status: newReplicaStatus(in),
	}
}

// coversPhase reports whether a status record is valid evidence for this phase: its replica has applied the phase's
// document, and computed its sets for the phase's goal. Consumers that it served earlier are then in those sets if they
// lag, and those that it serves later get what the phase requires. So such a record stays valid however old it is.
func (pr *phaseReports) coversPhase(n *statusrecord.Record) bool {
	return n != nil && n.Acknowledged >= pr.rotation.Version && n.Evidence.Goal.Equal(pr.goal)
}

// records returns the records that cover the phase, one for each live or dead replica in the document. It
// omits a dead replica whose consumers the rotation has left behind.
func (pr *phaseReports) records() []*statusrecord.Record {
	var all []*statusrecord.Record
	names := map[string]bool{}
	for _, l := range pr.doc.Logs {
		left := pr.leavesConsumersOf(&l) && !pr.status.isLive(l.Replica)
		if n := pr.status.record(l.Replica); !names[l.Replica] && !left && pr.coversPhase(n) {
			all = append(all, n)
		}
		names[l.Replica] = true
	}
	return all
}

// leavesConsumersOf reports whether the rotation has stopped waiting for the consumers that only a dead replica knew.
// Its agents have moved or are absent, but any other client may be running.
func (pr *phaseReports) leavesConsumersOf(l *document.LogState) bool {
	moved := l.DeclaredDead != nil && pr.now.Sub(*l.DeclaredDead) >= ReturnTime
	return moved && leavesAbsent(pr.rotation) && pr.status.servedOnlyAgents(l.Replica)
}

// hasSilentReplica reports whether some live replica has no record that covers the phase.
func (pr *phaseReports) hasSilentReplica() bool {
	silent := func(l document.LogState) bool { return !pr.coversPhase(pr.status.record(l.Replica)) }
	return slices.ContainsFunc(pr.doc.Live(), silent)
}

// hasFiles reports whether a record that covers the phase has a word, such as wait.FilesPending, in Evidence.Files.
func (pr *phaseReports) hasFiles(word string) bool {
	return slices.ContainsFunc(pr.records(), func(n *statusrecord.Record) bool { return n.Evidence.HasFiles(word) })
}

// lagging returns the consumers that have not reached the goal, sorted by ID: the union of the Behind sets of all
// records that cover the phase, without expired consumers and those that a replica has settled. A consumer that is
// connected to a live replica and reports itself as lagging cannot be settled, because that report is newer.
func (pr *phaseReports) lagging() []statusrecord.Behind {
	var all []statusrecord.Behind
	settled := map[uint64]bool{}
	for _, n := range pr.records() {
		live := pr.status.isLive(n.Replica)
		set := make([]statusrecord.Behind, 0, len(n.Evidence.Behind))
		for _, b := range n.Evidence.Behind {
			b.Here = b.Here && live
			if pr.now.Before(b.Until.Add(clockSkew)) {
				set = append(set, b)
			}
		}
		all = union(all, set)
		for _, c := range n.Evidence.Settled {
			settled[c] = true
		}
	}
	skips := pr.rotation.Skips() // the ledgers apply them too, but a dead replica's record does not change
	return slices.DeleteFunc(all, func(b statusrecord.Behind) bool {
		skipped := len(skips) > 0 && slices.Contains(skips, wait.Consumer(b.Consumer))
		return skipped || (!b.Here && settled[b.Consumer])
	})
}

// laggingReasons returns the name and the reason of each consumer that a record has in its sample.
func (pr *phaseReports) laggingReasons() map[uint64]statusrecord.Laggard {
	why := map[uint64]statusrecord.Laggard{}
	records := pr.records()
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

// settlesAny reports whether a record has settled a consumer that another replica still lists as lagging. That replica
// does not count the consumer's programs, so this record must.
func (pr *phaseReports) settlesAny(n *statusrecord.Record) bool {
	return slices.ContainsFunc(pr.records(), func(o *statusrecord.Record) bool {
		return slices.ContainsFunc(o.Evidence.Behind, func(b statusrecord.Behind) bool {
			_, settled := slices.BinarySearch(n.Evidence.Settled, b.Consumer)
			return settled && pr.now.Before(b.Until.Add(clockSkew))
		})
	})
}

// forReplica returns the wait for a replica that has not followed the phase.
func (pr *phaseReports) forReplica(name, format string, args ...any) wait.Wait {
	w := wait.ForSilentReplica(name, fmt.Sprintf(format, args...))
	if n := pr.status.record(name); n != nil && n.Stopped() {
		w.Why += "; it is stopped"
		return w
	}
	w.Expected = promptly(pr.rotation, pr.now)
	if !w.Expected.IsZero() { // it may well be healthy
		w.Remedy = "give it a moment"
		w.LastResort = ""
	}
	return w
}

// absenceLimit returns a function that lowers the expiry of a disconnected consumer to when it stops counting. That is
// known only if it cannot be a client without an agent.
func (pr *phaseReports) absenceLimit() func(expiry time.Time) time.Time {
	var until time.Time
	if pr.rotation != nil && pr.state != nil && pr.rotation.Paused == nil {
		until = AbsentUntil(pr.state, pr.now)
	}
	if until.IsZero() || !pr.status.onlyAgents(pr.state) {
		return func(expiry time.Time) time.Time { return expiry }
	}
	limit := clock.Later(until, pr.now.Truncate(ReturnTime).Add(ReturnTime)).Add(AbsentMargin)
	return func(expiry time.Time) time.Time { return clock.Earlier(expiry, limit) }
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
