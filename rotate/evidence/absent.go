package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// HasAgentAbsentSince reports whether an agent with a valid certificate is not connected, and has not reported since a
// time. Its workloads lack whatever was sent after that. It may also have moved to another replica.
func (l *Ledger) HasAgentAbsentSince(since, now time.Time) (found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reportedLater := func(x report) bool { return x.at > since.UnixMilli() }
	l.eachAgent(now, func(e *entry, v verdict) {
		absent := !e.standIn && !e.connected() && !slices.ContainsFunc(e.reports, reportedLater)
		found = found || (absent && v.reason == wait.Current && int64(l.streamedUntil(e)) > now.Unix())
	})
	return found
}

// AbsentAgent is an agent that has no stream to this replica, while its workloads may hold valid SVIDs.
type AbsentAgent struct {
	Origin Origin
	PodKey uint64 // 0 if its pod is unknown
}

// AbsentAgents returns such agents. Most are connected to another replica. A zero AbsentAgent stands for those that
// this replica has lost track of.
func (l *Ledger) AbsentAgents(now time.Time) (all []AbsentAgent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.previous.lost) {
		all = append(all, AbsentAgent{})
	}
	valid := func(x leaf) bool { return int64(x.until) > now.Unix() }
	l.eachAgent(now, func(e *entry, v verdict) {
		if e.connected() || v.reason == wait.Excluded { // one that is cut off counts, because it still trusts its root
			return
		}
		if slices.ContainsFunc(e.issued, valid) || valid(leaf{until: l.streamedUntil(e)}) {
			if a := (AbsentAgent{e.origin, e.locate(Laggard{}).PodKey}); a != (AbsentAgent{}) {
				all = append(all, a)
			}
		}
	})
	return all
}

// streamedUntil returns when the last certificate expires that an agent held while it had a stream to this replica.
// Later ones say nothing, because an agent may renew here while its stream goes to another replica.
func (l *Ledger) streamedUntil(e *entry) (until uint32) {
	for i := range e.reports {
		until = max(until, e.reports[i].lastExpiry())
	}
	for _, x := range e.issued {
		if e.recovered && x.at <= l.start.UnixMilli() { // replayed after a crash, which has lost its reports
			until = max(until, x.until)
		}
	}
	return until
}
