package siblings

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Istio's sidecars need a CRL of every CA in every peer's chain, and get it minutes late. So they can have CRLs only if
// every CA under the roots is known, and its new issuers wait for this CA.

// Roots is the part of a Report that Istio's sidecars depend on.
type Roots struct {
	// CRLs are those of the roots whose keys the CA has.
	CRLs [][]byte `json:"crls,omitempty"`
	// CAs has the issuer IDs of each other CA that it knows under the roots.
	CAs [][]string `json:"cas,omitempty"`
	// Incomplete is set if it lacks the CRLs of some CA.
	Incomplete bool `json:"incomplete,omitempty"`
}

// MustRenew reports whether a CA is about to replace an issuer without waiting for other CAs, or has done so. It stops
// waiting with at most a sixth of the lifetime left.
func MustRenew(issuer *x509.Certificate, now time.Time) bool {
	return issuer.NotAfter.Sub(now) < pki.Lifetime(issuer)/5
}

// AddSidecars sets Roots, RootCRLs and Gaps of a new selection. signed are the roots' CRLs that this CA has signed.
func (s *Set) AddSidecars(out *Selection, own *document.DomainState, b *trust.Bundle, signed [][]byte, now time.Time) {
	out.Roots = Roots{CRLs: signed, Incomplete: len(out.Disabled)+len(out.Missing)+len(out.Lost) > 0}
	offered := slices.Clone(signed)
	if own.Parent != nil {
		for _, c := range own.Parent.RootCRLs {
			offered = append(offered, c.CRL)
		}
	}
	for i := range own.Downstream {
		if x := &own.Downstream[i]; x.Counts(now) && len(x.CRLs) > 0 {
			ids := collect.Map(x.CRLs, func(c document.IssuerCRL) string { return c.Issuer })
			out.Roots.CAs = append(out.Roots.CAs, ids)
		}
	}
	var have []string
	if len(s.sources) > 0 {
		have = collect.Map(out.All.signers(), pki.ID)
	}
	supplied := false // a sibling's files only supply the CRLs above this CA
	for _, src := range s.sources {
		o := src.other()
		switch {
		case o.itself() || o.NoCRL || o.known.awaitsRoot():
			continue
		case o.Server == "" && o.known.onlyAbove(own):
			supplied = true
			continue
		case o.last != nil:
			offered = append(offered, o.last.Shared.CRLs...)
		}
		out.Siblings = true
		if len(o.known.signers) > 0 {
			out.Roots.CAs = append(out.Roots.CAs, collect.Map(o.known.signers, pki.ID))
		}
		if why := o.gap(own, out.Lost, have, now); why != "" {
			out.Gaps = append(out.Gaps, fmt.Sprintf("sibling %s %s", o.Name, why))
		}
	}
	if supplied && !out.Siblings {
		out.Gaps = append(out.Gaps, "a root's key is external and no other CA is declared, so unknown CAs may share it")
	}
	if a := out.adoption; a.without != nil && len(a.harms) > 0 { // the root's CRL must not make the set look complete
		out.Gaps = append(out.Gaps, "in ca-crl.pem, "+a.harms[0])
	}
	out.RootCRLs = newestOfRoots(offered, b, now)
}

// gap returns why sidecars with the known CRLs might reject workloads of a sibling or of a CA that it knows, or "".
// have lists the IDs of the issuers whose CRLs this CA has.
func (o other) gap(own *document.DomainState, lost []Lost, have []string, now time.Time) string {
	unknown := func(issuers []string) bool {
		return !slices.ContainsFunc(issuers, func(id string) bool { return slices.Contains(have, id) })
	}
	lasts := func(c *x509.Certificate) bool { return !MustRenew(c, now) }
	switch {
	case slices.ContainsFunc(lost, func(l Lost) bool { return l.Name == o.Name }):
		return "has no usable CRLs"
	case o.last == nil:
		return "sends no report, so its new issuers may sign before their CRLs have arrived"
	case !o.last.hasCRLOf(own):
		return "has not declared this CA, so its new issuers may sign before their CRLs have arrived"
	case o.last.Shared.Incomplete || slices.ContainsFunc(o.last.Shared.CAs, unknown):
		return "knows a CA whose CRLs are missing here; give all siblings the same list"
	case o.known.err != nil && !slices.ContainsFunc(o.known.signers, lasts):
		return "cannot be reached, and may have replaced its issuer"
	}
	return ""
}

// gapInputs returns what AddSidecars reads of the last report, so that a change can be noticed.
func (s *source) gapInputs() string {
	h := s.heard.Load()
	if h == nil || h.report == nil {
		return ""
	}
	r := *h.report
	r.Report = document.Report{}
	r.Idle = nil
	return string(r.encode())
}

// newestOfRoots returns for each root the valid CRL with the highest number, if there is one.
func newestOfRoots(offered [][]byte, b *trust.Bundle, now time.Time) (ders [][]byte) {
	for _, root := range b.All() {
		var best *x509.RevocationList
		for _, der := range offered {
			l, err := x509.ParseRevocationList(der)
			if err != nil || !bytes.Equal(l.AuthorityKeyId, pki.KeyID(root)) || l.ThisUpdate.After(now) {
				continue
			}
			if _, err := trust.NewCRLs(b, [][]byte{der}, []*x509.Certificate{root}, now); err == nil &&
				(best == nil || l.Number.Cmp(best.Number) > 0) {
				best = l
			}
		}
		if best != nil {
			ders = appendNew(ders, best.Raw)
		}
	}
	return ders
}
