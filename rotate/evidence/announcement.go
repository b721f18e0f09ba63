package evidence

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// announceBackoff is how long no certificate waits after an announcement has timed out.
const announceBackoff = 10 * time.Second

// announcement chooses the maximum NotAfter in this replica's status record. That is how long the other replicas wait
// for this one's consumers if it dies. The ledger's lock guards it.
type announcement struct {
	config     *Config
	lastExpiry *atomic.Int64 // of any issued certificate, in Unix seconds
	previous   *previousProcess

	longest     time.Duration // the longest lifetime requested so far, and at least the default
	maxNotAfter time.Time     // as announced
	latestClock time.Time     // the highest reading of the wall clock
	failed      time.Time     // when an announcement last timed out
}

// request records that a certificate needs a later announcement. It returns false while those are failing.
func (a *announcement) request(notAfter, now time.Time) bool {
	if !a.failed.IsZero() && now.Sub(a.failed) < announceBackoff {
		return false
	}
	a.longest = max(a.longest, notAfter.Sub(now)+time.Second)
	return true
}

// nextFor is next for a certificate that waits. It takes a step at once if the announced time is too early.
func (a *announcement) nextFor(notAfter, now time.Time) time.Time {
	if a.maxNotAfter.Before(notAfter) {
		a.maxNotAfter = time.Time{}
	}
	return a.next(now)
}

// next returns the maximum NotAfter to announce. It moves in steps, so that not every scan changes the
// status record.
func (a *announcement) next(now time.Time) time.Time {
	next := now.Add(a.longest + a.config.leeway())
	if clock.Future(a.latestClock, now) && a.maxNotAfter.Sub(now) > a.config.MaxLifetime+2*a.config.leeway() {
		a.maxNotAfter = time.Time{} // announced by a clock that was ahead
	}
	if now.After(a.latestClock) {
		a.latestClock = now.Round(0)
	}
	if last := a.latestExpiry(now); last.After(next) {
		next = last
	}
	next = clock.Later(next, a.previous.maxNotAfter) // no other record covers the previous process
	if next = next.Add(time.Second).Truncate(time.Second).UTC(); next.Sub(a.maxNotAfter) >= scanInterval {
		a.maxNotAfter = next
	}
	return a.maxNotAfter
}

// final returns the maximum NotAfter of a process that signs nothing more, and so needs no leeway.
func (a *announcement) final(now time.Time) time.Time {
	last := time.Unix(max(a.latestExpiry(now).Unix(), now.Unix()), 0).UTC()
	return clock.Later(last, a.previous.maxNotAfter)
}

// latestExpiry returns the last expiry of a certificate that this process signed and whose validity has begun.
func (a *announcement) latestExpiry(now time.Time) time.Time {
	last := time.Unix(a.lastExpiry.Load(), 0)
	if !clock.Future(a.latestClock, now) {
		return last
	}
	return slices.MinFunc([]time.Time{last, now.Add(a.config.MaxLifetime).Round(0)}, time.Time.Compare)
}
