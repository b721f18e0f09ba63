package revocation

import (
	"crypto/x509"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file follows a revocation by serial to the certificates that were renewed from it. doc.go has the design.

const (
	// defaultRenewalAge is the least Config.RenewalAge.
	defaultRenewalAge = 24 * time.Hour
	// maxClosing limits Lists.Closing.
	maxClosing = 10_000
)

// coversRenewals reports whether a revocation also covers what was renewed from its certificate. A revocation with the
// reason superseded does not, because a renewal may be what has superseded the certificate.
func coversRenewals(r *document.Revocation) bool { return r.Serial != "" && r.Closes() }

// ancestors has the certificates whose renewals are revoked, each with the index of its revocation. The keys are the
// short forms of serials with which a renewal names its ancestors.
type ancestors map[ca.Mark]int

// match returns the revocation of the nearest ancestor that has one, or -1.
func (a ancestors) match(marks []ca.Mark) int {
	for _, mark := range slices.Backward(marks) {
		if i, ok := a[mark]; ok {
			return i
		}
	}
	return -1
}

// renewedFromRevoked reports whether a certificate names a revoked ancestor. That needs no search of any log.
func (s *Set) renewedFromRevoked(c *x509.Certificate) bool {
	if len(s.predicates.ancestors) == 0 {
		return false
	}
	at, _ := ca.AttestationOf(c)
	return at != nil && max(s.predicates.ancestors.match(at.Ancestry.Marks), s.ancestors.match(at.Ancestry.Marks)) >= 0
}

// renewals yields the certificates that any replica has found for the revocations that cover renewals, even those that
// have expired. Caller holds mu.
func (m *Manager) renewals() iter.Seq[Certificate] {
	return func(yield func(Certificate) bool) {
		if len(m.predicates.ancestors) == 0 {
			return
		}
		for _, c := range m.found {
			if m.predicates.coversRenewals(c.Revocation) &&
				!yield(Certificate{Serial: c.Serial, NotAfter: c.NotAfter, Revocation: c.Revocation}) {
				return
			}
		}
		for n := range m.peers.records {
			for _, r := range m.peers.records[n].Revoked {
				if i, ok := m.predicates.ByID[r.Revocation]; ok && m.predicates.coversRenewals(i) &&
					!yield(Certificate{Serial: r.Serial, NotAfter: r.NotAfter, Revocation: i}) {
					return
				}
			}
		}
	}
}

// loadAncestors replaces m.ancestors, and notes whether the log must be searched for new ones. Caller holds mu.
func (m *Manager) loadAncestors() {
	all := maps.Clone(m.predicates.ancestors)
	for c := range m.renewals() {
		all[ca.MarkOf(c.Serial)] = c.Revocation
	}
	for mark := range all {
		if _, known := m.ancestors[mark]; !known {
			m.newAncestors = true
			if _, named := m.predicates.ancestors[mark]; !named {
				m.lastRenewal = time.Now()
			}
		}
	}
	m.ancestors = all
}

// isFollowing reports whether a renewal was found so recently that another replica may be about to report its renewals.
func (m *Manager) isFollowing() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.peers.records) > 0 && time.Since(m.lastRenewal).Abs() < m.numbers.gather
}

// closing returns Lists.Closing. If there are too many serials, each revocation gets an equal share. Caller holds mu.
func (m *Manager) closing() []string {
	serials := map[string]bool{}
	for _, i := range m.predicates.ancestors {
		serials[m.predicates.All[i].Serial] = true
	}
	for _, c := range inFairOrder(slices.Collect(m.renewals())) {
		if len(serials) >= maxClosing {
			break
		}
		serials[c.Serial] = true
	}
	return slices.Sorted(maps.Keys(serials))
}

// renewalSpan returns the longest time from a token to the expiry of a certificate that was renewed from it, directly
// or not.
func (m *Manager) renewalSpan(now time.Time) time.Duration {
	last := now.Add(ca.DefaultMaxTTL)
	for _, l := range m.config.Authority.Document().Logs {
		last = clock.Later(clock.Later(last, l.Until), now.Add(time.Duration(l.MaxTTL)*time.Second))
	}
	return last.Sub(now) + max(m.config.RenewalAge, defaultRenewalAge)
}

// renewalsSince returns the earliest expiry of a certificate that can have a valid one among its descendants.
func (m *Manager) renewalsSince(now time.Time) time.Time { return now.Add(-m.renewalSpan(now)) }
