package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// A lost issuance log matters until the last certificate in it has expired. The replica's status record may be lost
// with the log, and the profile may have changed since, so neither can tell when that is. A replica whose certificates
// can last longer than ca.DefaultMaxTTL therefore records that lifetime in its LogState, before it signs. One that
// signs for Secrets records their last expiry instead, so that the loss of any other replica does not matter for 90
// days.

// lastSignature is a margin for clocks that differ. A replica may seem to have signed this long after it was declared
// dead, or after it changed its profile.
const lastSignature = 10 * time.Minute

// storedMaxTTL returns the value of LogState.MaxTTL for the longest lifetime of a replica's profiles.
func storedMaxTTL(maxTTL time.Duration) int64 {
	if maxTTL <= ca.DefaultMaxTTL {
		return 0
	}
	return int64((maxTTL + time.Second - 1) / time.Second)
}

// HasMaxTTL reports whether SetMaxTTL would leave the entry as it is.
func (l *LogState) HasMaxTTL(maxTTL time.Duration) bool { return l.MaxTTL == storedMaxTTL(maxTTL) }

// SetMaxTTL records the longest lifetime that a replica signs from now on. If that is shorter than before, Until
// records when the longer certificates will have expired.
func (l *LogState) SetMaxTTL(maxTTL time.Duration, now time.Time) {
	next := storedMaxTTL(maxTTL)
	if next < l.MaxTTL {
		l.Until = clock.Later(l.Until, now.Add(time.Duration(l.MaxTTL)*time.Second).UTC().Truncate(time.Second))
	}
	l.MaxTTL = next
}

// LastExpiry returns the time by which all certificates of a replica that was declared dead have expired. It is zero if
// their roots have left the bundle. maxTTL is the longest lifetime that is configured now, which a restored document
// may not know.
func (d *Document) LastExpiry(td trust.Domain, dead *LogState, maxTTL time.Duration) time.Time {
	declared := dead.DeclaredDead.Truncate(time.Second)
	// A replica that reads the document revives itself, so one that is still dead never used an authority that was
	// added after the declaration. Of those added in the same second, only the first authorities of the CA (generation
	// 1) count: one that a rotation added was not active yet.
	mayHaveUsed := func(a Authority) bool {
		return a.Created.Before(declared) || (a.Created.Equal(declared) && a.Generation <= 1)
	}
	if !slices.ContainsFunc(d.Of(td).Authorities, mayHaveUsed) {
		return time.Time{}
	}
	longest := max(ca.DefaultMaxTTL, maxTTL, time.Duration(dead.MaxTTL)*time.Second)
	return clock.Later(clock.Later(dead.Until, dead.SecretsUntil), declared.Add(longest)).Add(lastSignature)
}
