package revocation

import (
	"crypto/x509"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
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

// ancestry holds the revoked serials and their renewals, as far as any replica has found them.
type ancestry struct {
	ancestors   ancestors // immutable
	grown       bool      // ancestors has grown since the log was searched for renewals
	lastRenewal time.Time // when ancestors last gained a renewal
}

// update replaces the ancestors, and notes whether the log must be searched for new ones.
func (a *ancestry) update(p *Predicates, renewals iter.Seq[Certificate]) {
	all := maps.Clone(p.ancestors)
	for c := range renewals {
		all[ca.MarkOf(c.Serial)] = c.Revocation
	}
	for mark := range all {
		if _, known := a.ancestors[mark]; !known {
			a.grown = true
			if _, named := p.ancestors[mark]; !named {
				a.lastRenewal = time.Now()
			}
		}
	}
	a.ancestors = all
}

// closing returns Lists.Closing. If there are too many serials, each revocation gets an equal share.
func closing(p *Predicates, renewals iter.Seq[Certificate]) []string {
	serials := map[string]bool{}
	for _, i := range p.ancestors {
		serials[p.All[i].Serial] = true
	}
	for _, c := range inFairOrder(slices.Collect(renewals)) {
		if len(serials) >= maxClosing {
			break
		}
		serials[c.Serial] = true
	}
	return slices.Sorted(maps.Keys(serials))
}
