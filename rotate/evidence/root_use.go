package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file counts the consumers that may not use the newest roots. A consumer is stale if it is known to keep old
// roots, unread if the access times of its files suggest so, and unverified if it fails isVerified.

// reconnectTime is how long an agent may take to report again, here or to another replica.
const reconnectTime = time.Minute

// rootUse counts the consumers that may not use the newest roots; see statusrecord.RootUse.
type rootUse struct {
	stale, unread, unverified statusrecord.Tally
	files                     fileUse
	incomplete                bool // an agent from before the restart may still report, so unverified is not published
	absentStale               bool // an agent that has left, perhaps for another replica, had a stale consumer
	absentUnread              bool // the same for an unread consumer
}

// isVerified reports whether a consumer is proven, or is a proxy that has acknowledged everything.
func isVerified(c *chanceryv1.ReportedConsumer) bool {
	a := c.GetAssurance()
	return a == syncwire.ProvenWithControl || (a == syncwire.AcknowledgedByProxy && c.GetWhy() == "")
}

// tally counts the consumers of an agent's report, including those that the ledger does not keep by name.
func (e *entry) tally(x *report, m *chanceryv1.ConsumersState) {
	x.unverified = m.GetOmitted()
	if len(m.GetDetails()) == 0 {
		x.unverified = m.GetConsumers()
	}
	for _, c := range m.GetDetails() {
		if !isVerified(c) {
			x.unverified++
		}
		switch known, guessed := syncwire.OldRoots(strings.TrimPrefix(c.GetAssurance(), syncwire.Delivered+": ")); {
		case guessed:
			x.unread = cmp.Or(x.unread, new(statusrecord.Tally))
			x.unread.Add(1, e.tallyName(c.GetName()))
		case known:
			x.stale = cmp.Or(x.stale, new(statusrecord.Tally))
			x.stale.Add(1, e.tallyName(c.GetName()))
		}
	}
}

// tallyName names a client, or an agent's consumer. It omits the agent's address, so that all replicas use one name.
func (e *entry) tallyName(consumer string) string {
	name := e.displayName()
	if e.agent && e.identity != "" {
		name = cmp.Or(consumer, "a consumer") + ", of " + e.origin.AgentName(e.identity)
	}
	return shortenCopy(strings.ReplaceAll(name, "\n", " "), maxName)
}

// countRootUse adds an entry's consumers. A disconnected agent counts only while no other replica can be expected to
// have a newer report. The caller holds mu and the shard.
func (l *Ledger) countRootUse(u *rootUse, e *entry, v verdict, a *target, now time.Time) {
	l.countFiles(&u.files, e, v, a)
	onlyReplica := len(l.peerRecords) == 0
	// An agent is silent if it has never reported to this process.
	silentAgent := e.agent
	countBefore := u.unverified.Count
	namesBefore := len(u.unverified.Names)
	for i := range e.reports {
		x := &e.reports[i]
		silentAgent = silentAgent && x.stream == nil && x.closed == 0
		if x.stream == nil && !onlyReplica && now.UnixMilli()-x.closed >= reconnectTime.Milliseconds() {
			u.absentStale = u.absentStale || x.stale != nil
			u.absentUnread = u.absentUnread || x.unread != nil
			continue
		}
		if x.stale != nil {
			u.stale.Add(x.stale.Count, x.stale.Names...)
		}
		if x.unread != nil {
			u.unread.Add(x.unread.Count, x.unread.Names...)
		}
		u.unverified.Count += int(x.unverified)
		for j := 0; x.unverified > 0 && j < len(x.details) && len(u.unverified.Names) < maxExamples; j++ {
			if !x.details[j].verified {
				u.unverified.Add(0, e.tallyName(x.details[j].Name))
			}
		}
	}
	fromBeforeRestart := e.recovered || len(e.reports) > 0
	switch {
	case silentAgent && fromBeforeRestart && now.Sub(l.start) < reconnectTime:
		u.incomplete = true
	case silentAgent && onlyReplica, !e.agent && e.holder.verifier() != self:
		u.unverified.Count++
	}
	// If the entry added to the count but gave no example, name the entry itself.
	if u.unverified.Count > countBefore && len(u.unverified.Names) == namesBefore && namesBefore < maxExamples {
		u.unverified.Add(0, e.tallyName(""))
	}
}

// record sets the counts in a replica's evidence.
func (u *rootUse) record(e *statusrecord.Evidence) {
	e.Files = u.files.record()
	if u.stale.Count > 0 || u.absentStale {
		e.Stale = u.stale.Record()
	}
	if u.unread.Count > 0 || u.absentUnread {
		e.SetUnread(u.unread)
	}
	if !u.incomplete {
		e.Unverified = u.unverified.Record()
	}
}

// RootUse is statusrecord.RootUseOf with this replica's current consumers, which may be newer than its status record.
func (l *Ledger) RootUse(live []document.LogState, now time.Time) statusrecord.RootUse {
	b := l.config.StatusRecords
	if b == nil {
		return statusrecord.RootUseOf(live, nil, now)
	}
	var u rootUse
	l.eachVerifier(now, func(_ uint64, e *entry, v verdict) { l.countRootUse(&u, e, v, &target{}, now) })
	own := statusrecord.Record{Replica: b.Replica(), Seen: now,
		Evidence: statusrecord.Evidence{Lost: b.Mine().Evidence.Lost}}
	u.record(&own.Evidence)
	return statusrecord.RootUseOf(live, append(slices.Clip(b.Others()), own), now)
}
