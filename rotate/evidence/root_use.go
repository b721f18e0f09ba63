package evidence

import (
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

// This file counts the consumers that may not use the newest roots. A consumer is stale if it is known to keep old
// roots, unread if the access times of its files suggest so, and unverified if it fails isVerified.

// rootUse counts the consumers that may not use the newest roots; see statusrecord.RootUse.
type rootUse struct {
	stale, unread, unverified statusrecord.Tally
	files                     fileUse
	incomplete                bool // an agent from before the restart may still report, so unverified is not published
	absentStale               bool // an agent that has left, perhaps for another replica, had a stale consumer
	absentUnread              bool // the same for an unread consumer
}

// add adds an entry's consumers. A disconnected agent counts only while no other replica can be expected to
// have a newer report.
func (u *rootUse) add(c *classifier, e *entry, v verdict, a *target, now time.Time) {
	u.files.add(e, v, a, c.previous)
	onlyReplica := len(c.peers.records) == 0
	// An agent is silent if it has never reported to this process.
	silentAgent := e.isAgent
	countBefore := u.unverified.Count
	namesBefore := len(u.unverified.Names)
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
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
	fromBeforeRestart := e.recovered || len(e.agent.reports) > 0
	switch {
	case silentAgent && fromBeforeRestart && now.Sub(c.previous.start) < reconnectTime:
		u.incomplete = true
	case silentAgent && onlyReplica, !e.isAgent && e.client.caller.verifier() != self:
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
