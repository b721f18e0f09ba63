package planner

import (
	"time"

	"github.com/chancery-project/chancery/internal/clock"
)

// lifetimes estimates how long certificates in use can hold a gate.
type lifetimes struct {
	config *Config
}

// longest estimates how long current and soon-to-be-issued certificates can block a gate. It uses what the
// replicas have announced, capped at what the profiles allow.
func (lt *lifetimes) longest(now time.Time) time.Duration {
	lifetime := lt.typical()
	for _, n := range lt.config.StatusRecords.All() {
		lifetime = max(lifetime, n.Evidence.MaxNotAfter.Sub(now))
		for _, b := range n.Evidence.Behind {
			lifetime = max(lifetime, b.Until.Sub(now))
		}
	}
	return min(lifetime, max(lt.config.LeafTTL, lt.typical())).Round(time.Second)
}

// typical returns the default lifetime of an SVID.
func (lt *lifetimes) typical() time.Duration {
	if lt.config.Profile != nil {
		return lt.config.Profile.DefaultTTL()
	}
	return lt.config.LeafTTL
}

// lostUntil returns until when consumers count that a replica has lost track of.
func (lt *lifetimes) lostUntil() (until time.Time) {
	for _, n := range lt.config.StatusRecords.All() {
		until = clock.Later(until, n.Evidence.Lost)
	}
	return until
}
