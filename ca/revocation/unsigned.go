package revocation

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file finds the certificates for whose issuer nobody can sign a CRL.

// withoutSigner describes the valid certificates whose issuer is none of the signers, as after a restore from before
// that issuer. No CRL lists them.
func withoutSigner(all []Certificate, signers []authority.CRLSigner, issuers issuerSet, now time.Time) (out []string) {
	known := collect.Set(signers, func(s authority.CRLSigner) string { return s.ID })
	known[""] = true
	byIssuer := map[string]gap{}
	for _, c := range all {
		// Only a revocation by serial matches a certificate under a removed root. Its own replica knows its age.
		issued := time.Unix(0, c.issued)
		untrusted := issuers.underRemovedRoot(c.Issuer, issued) || issuers.underRetiringRoot(c.Issuer, issued)
		if !known[c.Issuer] && !untrusted && now.Before(c.NotAfter) {
			byIssuer[c.Issuer] = byIssuer[c.Issuer].plus(gap{count: 1, until: c.NotAfter})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byIssuer)) {
		g := byIssuer[id]
		out = append(out, fmt.Sprintf("issuer %s is no longer one of this CA's, so no CRL can list %s of it, valid "+
			"until %s at the latest. %s", id, text.Count(g.count, "certificate"), text.Time(g.until), replaceRoot))
	}
	return out
}

// orphans describes the revoked certificates that no CRL can list, because their issuer is not among the signers.
// Caller holds mu.
func (m *Manager) orphans(signers []authority.CRLSigner, now time.Time) []string {
	var all []Certificate
	for serial, c := range m.union(m.config.Authority.Document()) {
		if !slices.ContainsFunc(signers, func(s authority.CRLSigner) bool { return s.ID == c.Issuer }) {
			c.issued = m.found[serial].issued
			all = append(all, c)
		}
	}
	return withoutSigner(all, signers, m.issuers, now)
}

// unlistable says which of a dry run's certificates a revocation could not put on a CRL.
func (m *Manager) unlistable(all []Certificate, signers []authority.CRLSigner) []string {
	doc := m.config.Authority.Document()
	issuers := issuersOf(doc.Of(m.config.Domain), doc.Imported)
	out := withoutSigner(all, signers, issuers, time.Now())
	for _, s := range signers {
		keyless := s.Issuer == nil && !s.Retry
		if keyless && slices.ContainsFunc(all, func(c Certificate) bool { return c.Issuer == s.ID }) {
			out = append(out, fmt.Sprintf("issuer %s: %v, so no CRL can list its certificates", s.ID, s.Why))
		}
	}
	return out
}
