package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// This file answers questions about absent agents: those that have no open stream to this replica.

// HasAgentAbsentSince reports whether an agent with a valid certificate is not connected, and has not reported since a
// time. Such an agent's workloads lack the later updates, unless the agent has moved to another replica.
func (l *Ledger) HasAgentAbsentSince(since, now time.Time) (found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reportedLater := func(x report) bool { return x.at > since.UnixMilli() }
	l.eachAgent(now, func(e *entry, v verdict) {
		absent := !e.isStandIn && !e.connected() && !slices.ContainsFunc(e.reports, reportedLater)
		found = found || (absent && v.reason == wait.Current && int64(l.streamedUntil(e)) > now.Unix())
	})
	return found
}

// AbsentAgent is an agent that has no stream to this replica, while its workloads may hold valid SVIDs.
type AbsentAgent struct {
	Origin Origin
	PodKey uint64 // 0 if its pod is unknown
}

// AbsentAgents returns the absent agents that may hold a valid certificate. Most are connected to another replica. A
// zero AbsentAgent stands for those that this replica has lost track of.
func (l *Ledger) AbsentAgents(now time.Time) (all []AbsentAgent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Before(l.previous.lost) {
		all = append(all, AbsentAgent{})
	}
	valid := func(x leaf) bool { return int64(x.until) > now.Unix() }
	l.eachAgent(now, func(e *entry, v verdict) {
		// An agent with the reason wait.CutOff is listed, because it still trusts its removed root.
		if e.connected() || v.reason == wait.Excluded {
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
// Certificates that it was issued later are ignored, because an agent may renew here while its stream goes to another
// replica.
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
