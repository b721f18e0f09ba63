package rows

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// An evicted enrollment is recorded among the used tokens, as a credential that must not work again. The record lets a
// restore tell an evicted machine from one that a state never had.

// keepEvicted is how long an eviction is recorded, and so the age of the oldest backup that it protects against.
const keepEvicted = 400 * 24 * time.Hour

// EvictedID returns the ID of the used token that records the eviction of the enrollment with this UID.
func EvictedID(uid string) string { return "evicted-" + uid }

// EvictedUntil returns when the record of a machine's eviction expires.
func EvictedUntil(m *document.Machine, now time.Time) time.Time {
	until := now.UTC().Add(keepEvicted).Truncate(time.Second)
	if !m.Expires.IsZero() && m.Expires.Before(until) {
		return m.Expires
	}
	return until
}

// Evict deletes a machine and records that.
func Evict(tx *Tx, name string, m *document.Machine, now time.Time) {
	Machines.Delete(tx, name)
	UsedTokens.Put(tx, EvictedID(m.UID), new(EvictedUntil(m, now)))
}
