package document

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/lib/clock"
	"github.com/chancery-project/chancery/trust"
)

// A lost issuance log matters until the last certificate in it has expired. Neither the log nor the status record may
// be left to say when that is, and the profile may have changed since. So a replica whose certificates can last longer
// than ca.DefaultMaxTTL says so in its entry, before it signs.

// lastSignature is how long after it was declared dead or changed its profile a replica may seem to have signed,
// because clocks differ.
const lastSignature = 10 * time.Minute

// storedMaxTTL returns the value of LogState.MaxTTL for the longest lifetime of a replica's profiles.
func storedMaxTTL(maxTTL time.Duration) int64 {
	if maxTTL <= ca.DefaultMaxTTL {
		return 0
	}
	return int64((maxTTL + time.Second - 1) / time.Second)
}

// NeedsMaxTTL reports whether SetMaxTTL would change a replica's entry.
func (d *Document) NeedsMaxTTL(l *LogState, maxTTL time.Duration) bool {
	return d.Allows(MaxTTLFormat) && l.MaxTTL != storedMaxTTL(maxTTL)
}

// SetMaxTTL records the longest lifetime that a replica signs from now on, if the format allows that.
func (d *Document) SetMaxTTL(l *LogState, maxTTL time.Duration, now time.Time) {
	if !d.NeedsMaxTTL(l, maxTTL) {
		return
	}
	next := storedMaxTTL(maxTTL)
	if next < l.MaxTTL {
		l.Until = clock.Later(l.Until, now.Add(time.Duration(l.MaxTTL)*time.Second).UTC().Truncate(time.Second))
	}
	l.MaxTTL = next
}

func (d *Document) hasMaxTTLs() bool {
	return slices.ContainsFunc(d.Logs, func(l LogState) bool { return l.MaxTTL != 0 || !l.Until.IsZero() })
}

func (d *Document) forgetMaxTTLs() {
	for i := range d.Logs {
		d.Logs[i].MaxTTL = 0
		d.Logs[i].Until = time.Time{}
	}
}

// LastExpiry returns the time by which all certificates of a replica that was declared dead have expired. It is zero if
// their roots have left the bundle. maxTTL is the longest lifetime that is configured now, which a restored document
// may not know.
func (d *Document) LastExpiry(td trust.Domain, dead *LogState, maxTTL time.Duration) time.Time {
	declared := dead.DeclaredDead.Truncate(time.Second)
	stopped := declared.Add(lastSignature)
	until := clock.Later(dead.Until.Add(lastSignature),
		stopped.Add(max(ca.DefaultMaxTTL, maxTTL, time.Duration(dead.MaxTTL)*time.Second)))
	trusted := false
	for _, a := range d.Of(td).Authorities {
		// A replica that reads the document revives itself, so it never used a later authority. One that a rotation
		// added in the same second was not active yet.
		if a.Created.After(declared) || (a.Created.Equal(declared) && a.Generation > 1) {
			continue
		}
		trusted = true
		if a.Kind != KindIssuer || d.Allows(MaxTTLFormat) {
			continue
		}
		// Its earlier profiles are unknown, but no certificate outlives its issuer.
		limit := stopped.Add(ca.LeafTTLLimit)
		if cert, err := a.X509(); err == nil && cert.NotAfter.Before(limit) {
			limit = cert.NotAfter
		}
		until = clock.Later(until, limit)
	}
	if !trusted {
		return time.Time{}
	}
	return until
}
