package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// returnTime is how long agents have to connect and report after a recovery. They retry within 10 s.
const returnTime = 30 * time.Second

// previousProcess is what this replica's previous process left behind: the evidence in its status record, and the
// coverage of its snapshot or journal. It says how long that process's consumers count. The ledger's lock guards it.
type previousProcess struct {
	config *Config
	start  time.Time // of this process

	restored     coverage // of the entries that were loaded at the start
	fromSnapshot bool     // those entries came from a snapshot, not the journal

	inherited         bool // inherit has set the fields below
	goal              document.Goal
	acknowledged      uint64
	behind            []statusrecord.Behind
	lost, maxNotAfter time.Time // see statusrecord.Evidence
	unlisted          time.Time // when the last certificate expires whose holder has no entry
	listed            bool      // every consumer of that process has an entry, so behind adds none
	hadFiles          bool      // see wait.FilesPresent
	hadConfirmedFiles bool      // see wait.FilesConfirmed
	onlyAgents        bool      // see statusrecord.NoClients

	// asInherited has the three times before followClock adjusted them.
	asInherited struct{ lost, maxNotAfter, unlisted time.Time }
}

// inherit loads the evidence from the previous process's status record n, which is nil if there is none.
func (p *previousProcess) inherit(n *statusrecord.Record) {
	if n == nil {
		p.assumeUnknown()
	} else {
		p.load(redated(n, p.start))
	}
	p.inherited = true
	p.asInherited.lost = p.lost
	p.asInherited.maxNotAfter = p.maxNotAfter
	p.asInherited.unlisted = p.unlisted
}

// assumeUnknown handles a missing record. The certificates of an earlier process then count until they must have
// expired. After a recovery, which discards all records, the agents get only the time to return.
func (p *previousProcess) assumeUnknown() {
	p.onlyAgents = !p.config.HasClusters
	if p.config.Served {
		p.lost = p.start.Add(p.config.MaxLifetime + time.Minute)
	} else if p.start.Before(p.config.Recovered.Add(p.config.MaxLifetime)) {
		p.lost = p.start.Add(returnTime)
	}
}

// load takes the evidence from a record, and determines how long that process's unknown consumers count.
func (p *previousProcess) load(n *statusrecord.Record) {
	e := &n.Evidence
	p.goal = e.Goal
	p.acknowledged = n.Acknowledged
	p.behind = e.Behind
	p.lost = e.Lost
	p.maxNotAfter = e.MaxNotAfter
	p.unlisted = e.MaxNotAfter
	p.onlyAgents = e.Clients == statusrecord.NoClients
	p.hadFiles = e.HasFiles(wait.FilesPresent)
	p.hadConfirmedFiles = e.HasFiles(wait.FilesConfirmed)
	switch {
	case slices.Contains(p.restored.Instances, n.Instance): // no other process has run since
		p.unlisted = p.plausible(p.restored.Unlisted, e)
		p.listed = !time.Now().Before(p.unlisted)
		if p.fromSnapshot && p.lost.After(p.unlisted) {
			// Lost also covered consumers that did not fit in the record, but the snapshot has those.
			p.lost = p.unlisted
		}
	case e.MaxNotAfter.IsZero(): // it has announced no maximum NotAfter
		p.lost = p.start.Add(p.config.MaxLifetime + time.Minute)
	// After a stale record, it may have kept signing while cut off from the store, beyond the announced maximum.
	case p.start.Sub(n.Seen) > p.config.leeway():
		if span := min(e.MaxNotAfter.Sub(n.Seen), p.config.MaxLifetime+p.config.leeway()); span > 0 {
			p.maxNotAfter = p.start.Add(span)
			p.unlisted = p.maxNotAfter
		}
	}
}

// covers reports whether the previous process's record covers the current phase, so that it lists all of that
// process's lagging consumers.
func (p *previousProcess) covers(current *phase) bool {
	return current.acknowledged && p.acknowledged >= current.since && p.goal.Equal(current.goal) && !current.goal.IsZero()
}

// lastUnlisted returns when the last certificate expires whose holder has no entry. overflow is that time for the
// certificates of this process.
func (p *previousProcess) lastUnlisted(overflow time.Time) time.Time {
	return slices.MaxFunc([]time.Time{p.unlisted, p.lost, overflow}, time.Time.Compare)
}

// followClock adjusts the inherited times until which the previous process's consumers count, if the clock was set
// since the start. Those times may come from the wrong clock, so they move by the same amount. But they may also be
// right, so none moves past the time at which a certificate from before the start must have expired.
func (p *previousProcess) followClock(now time.Time) {
	jump := clock.Jump(p.start, now).Round(time.Second)
	move := func(t time.Time) time.Time {
		if jump.Abs() <= clock.Tolerance || t.Round(0).Before(p.start) {
			return t
		}
		// Take the median of the time as it is, the moved time, and that bound. Round(0) drops the monotonic reading.
		all := []time.Time{t.Round(0), t.Round(0).Add(jump), p.earlierExpiry().Add(jump)}
		slices.SortFunc(all, time.Time.Compare)
		return all[1]
	}
	original := &p.asInherited
	p.lost = move(original.lost)
	p.maxNotAfter = move(original.maxNotAfter)
	p.unlisted = move(original.unlisted)
}

// earlierExpiry returns when any certificate has expired that was signed before the start, with today's lifetimes.
func (p *previousProcess) earlierExpiry() time.Time {
	return p.start.Round(0).Add(p.config.MaxLifetime + time.Minute)
}

// plausible limits a time from the journal, which keeps the dates of a clock that was ahead. The limit is the latest of
// earlierExpiry and the times in the previous process's evidence e.
func (p *previousProcess) plausible(t time.Time, e *statusrecord.Evidence) time.Time {
	if limit := clock.Later(p.earlierExpiry(), clock.Later(e.MaxNotAfter, e.Lost)); t.After(limit) {
		return limit
	}
	return t
}

// redated returns a status record whose times are moved to the present, if it was written in the future.
func redated(n *statusrecord.Record, now time.Time) *statusrecord.Record {
	if !clock.Future(n.Seen, now) {
		return n
	}
	back := now.Sub(n.Seen)
	move := func(t time.Time) time.Time {
		if t.Before(n.Seen) { // not by the clock that was ahead
			return t
		}
		return t.Add(back).Add(time.Second).Truncate(time.Second)
	}
	moved := *n
	e := &moved.Evidence
	moved.Seen = now
	e.MaxNotAfter = move(e.MaxNotAfter)
	e.Lost = move(e.Lost)
	e.Behind = slices.Clone(e.Behind)
	for i := range e.Behind {
		e.Behind[i].Until = move(e.Behind[i].Until)
	}
	return &moved
}
