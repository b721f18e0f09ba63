package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
)

// A clock that was ahead leaves evidence of certificates that are not yet valid. Their holders cannot use them, so a
// rotation has nothing to protect, and must not wait until those dates.

// postdated reports whether all that is known of an absent consumer is dated more than a certificate's lifetime ahead.
// until is its expiry in Unix seconds, and now is in milliseconds. It changes nothing, in case the present clock is the
// wrong one.
func (l *Ledger) postdated(e *entry, until uint32, now int64) bool {
	if int64(until)*1000 > now+(ca.LeafTTLLimit+time.Hour).Milliseconds() {
		return true
	}
	horizon := now + l.config.MaxLifetime.Milliseconds()
	return len(e.issued)+len(e.reports) > 0 &&
		!slices.ContainsFunc(e.issued, func(x leaf) bool { return x.at <= horizon }) &&
		!slices.ContainsFunc(e.reports, func(x report) bool { return x.at <= horizon })
}

// latestExpiry returns the last expiry of a certificate that this process signed and whose validity has begun.
func (l *Ledger) latestExpiry(now time.Time) time.Time {
	last := time.Unix(l.lastExpiry.Load(), 0)
	if !clock.Future(l.latestClock, now) {
		return last
	}
	return slices.MinFunc([]time.Time{last, now.Add(l.config.MaxLifetime).Round(0)}, time.Time.Compare)
}

// followClock adjusts the inherited times until which the previous process's consumers count, if the clock was set
// since the start. Those times may come from the wrong clock, so they move by the same amount. But they may also be
// right, so none moves past the time at which a certificate from before the start must have expired. The caller holds
// mu.
func (l *Ledger) followClock(now time.Time) {
	jump := clock.Jump(l.start, now).Round(time.Second)
	move := func(t time.Time) time.Time {
		if jump.Abs() <= clock.Tolerance || t.Round(0).Before(l.start) {
			return t
		}
		// Take the median of the time as it is, the moved time, and that bound. Round(0) drops the monotonic reading.
		all := []time.Time{t.Round(0), t.Round(0).Add(jump), l.earlierExpiry().Add(jump)}
		slices.SortFunc(all, time.Time.Compare)
		return all[1]
	}
	p := &l.previous
	original := &l.asInherited
	p.lost = move(original.lost)
	p.maxNotAfter = move(original.maxNotAfter)
	p.unlisted = move(original.unlisted)
}

// earlierExpiry returns when any certificate has expired that was signed before the start, with today's lifetimes.
func (l *Ledger) earlierExpiry() time.Time {
	return l.start.Round(0).Add(l.config.MaxLifetime + time.Minute)
}

// plausible limits a time from the journal, which keeps the dates of a clock that was ahead. The limit is the latest of
// earlierExpiry and the times in the previous process's evidence e.
func (l *Ledger) plausible(t time.Time, e *statusrecord.Evidence) time.Time {
	if limit := clock.Later(l.earlierExpiry(), clock.Later(e.MaxNotAfter, e.Lost)); t.After(limit) {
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
