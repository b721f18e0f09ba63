package revocation

import (
	"time"
	"unique"
)

// Certificate is a certificate that matches a revocation.
type Certificate struct {
	Serial        string // hex
	SPIFFEID      string // empty, like Cluster, Node and Issuer, for a serial that is in no log
	Cluster, Node string
	Issuer        string // ID of its issuer; empty: not known
	NotAfter      time.Time
	Revocation    int // index of the first matching predicate

	issued int64 // Unix nanoseconds; 0 unless it is from this replica's log
}

// interned returns a copy whose repeating strings share memory, since hundreds of thousands of certificates may be
// kept.
func (c Certificate) interned() Certificate {
	for _, s := range []*string{&c.SPIFFEID, &c.Cluster, &c.Node, &c.Issuer} {
		*s = unique.Make(*s).Value()
	}
	return c
}

// gone reports whether a certificate has expired even by a slow clock.
func (c *Certificate) gone(now time.Time) bool { return now.After(c.NotAfter.Add(expiryGrace)) }
