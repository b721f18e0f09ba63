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
		if found || !e.agent || e.connected() || slices.ContainsFunc(e.reports, reportedLater) {
			return
		}
		until := l.streamedUntil(e, now)
		found = int64(until) > now.Unix() && !l.released(e) && !l.isExcluded(e) &&
			!l.postdated(e, verdict{until: until}, now.UnixMilli())
	})
	return found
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
