package evidence

import (
	"slices"
	"time"
)

// HasAgentAbsentSince reports whether an agent with a valid certificate is not connected, and has not reported since a
// time. Its workloads lack whatever was sent after that. It may also have moved to another replica.
func (l *Ledger) HasAgentAbsentSince(since, now time.Time) (found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	reportedLater := func(x report) bool { return x.at > since.UnixMilli() }
	l.each(func(_ uint64, e *entry) {
		if found || !e.agent || e.standIn || e.connected() || slices.ContainsFunc(e.reports, reportedLater) {
			return
		}
		until := l.streamedUntil(e, now)
		found = int64(until) > now.Unix() && !l.released(e) && !l.isExcluded(e) &&
			!l.postdated(e, verdict{until: until}, now.UnixMilli())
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
	l.each(func(_ uint64, e *entry) {
		if !e.agent || e.connected() || l.released(e) {
			return
		}
		if l.excluded != nil && e.identity != "" && l.excluded(e.identity, e.origin) {
			return // but one whose root was removed counts, because it still trusts that root
		}
		if slices.ContainsFunc(e.issued, valid) || valid(leaf{until: l.streamedUntil(e, now)}) {
			if a := (AbsentAgent{e.origin, e.locate(Laggard{}).PodKey}); a != (AbsentAgent{}) {
				all = append(all, a)
			}
		}
	})
	return all
}

// streamedUntil returns when the last certificate expires that an agent held while it had a stream to this replica.
// Later ones say nothing, because an agent may renew here while its stream goes to another replica.
func (l *Ledger) streamedUntil(e *entry, now time.Time) (until uint32) {
	for i := range e.reports {
		until = max(until, e.reports[i].lastExpiry(now.UnixMilli()))
	}
	for _, x := range e.issued {
		if e.recovered && x.at < l.start.UnixMilli() { // a crash has lost its reports
			until = max(until, x.until)
		}
	}
	return until
}
