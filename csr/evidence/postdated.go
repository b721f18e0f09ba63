package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/internal/clock"
)

// A clock that was ahead leaves evidence of certificates that are not yet valid. Their holders cannot use them, so a
// rotation has nothing to protect, and must not wait until those dates.

// postdated reports whether all that is known of an absent consumer is dated more than a certificate's lifetime ahead.
// It changes nothing, in case the present clock is the wrong one.
func (l *Ledger) postdated(e *entry, v verdict, now int64) bool {
	if int64(v.until)*1000 > now+(ca.LeafTTLLimit+time.Hour).Milliseconds() {
		return true
	}
	horizon := now + l.config.MaxLife.Milliseconds()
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
	return slices.MinFunc([]time.Time{last, now.Add(l.config.MaxLife).Round(0)}, time.Time.Compare)
}

// redated returns a status record whose times are moved to the present, if it was written in the future.
func redated(n *board.Note, now time.Time) *board.Note {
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
	moved.Seen, e.Ahead, e.Lost, e.Behind = now, move(e.Ahead), move(e.Lost), slices.Clone(e.Behind)
	for i := range e.Behind {
		e.Behind[i].Until = move(e.Behind[i].Until)
	}
	return &moved
}
