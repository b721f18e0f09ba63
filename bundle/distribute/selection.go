package distribute

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file selects the CRLs that proxies get, from those of this CA, of its hierarchy and of its siblings.

// topologyOf reads from the document which other CAs there are or may be.
func topologyOf(c *Config, now time.Time) (t siblings.Topology) {
	state := c.Authority.Document().Domains[c.Domain.String()]
	t.SPIRE = state.Followed != nil
	for i := range state.Authorities {
		a := &state.Authorities[i]
		t.ExternalRoot = t.ExternalRoot || (a.Kind == document.KindRoot && !a.HasKey())
	}
	for _, b := range state.DownstreamIssuers {
		trusted := state.Authorities.Get(document.KindRoot, b.Root) != nil
		if now.Before(b.Until) && trusted && !slices.Contains(t.Downstream, b.To) {
			t.Downstream = append(t.Downstream, b.To)
		}
	}
	return t
}

// selectCRLs returns what proxies get. The CRLs of the hierarchy count like this CA's own: one that is missing or has
// expired is left out, and affects only its issuer's leaves. So no cluster can lift the revocations of the others. If
// the parent withholds CRLs, they go only to files. unused is the result of unusedIssuers.update.
func selectCRLs(
	c *Config, others *siblings.Set, l *revocation.Lists, unused map[string]bool, now time.Time,
) *siblings.Selection {
	own := siblings.Lists{CRLs: l.CRLs, Issuers: l.Issuers}
	t := topologyOf(c, now)
	t.Orphaned = l.Orphaned
	s := c.state()
	// In a hierarchy, proxies get CRLs only while something is revoked, so a cluster can join without them.
	t.Hierarchy = s.Parent != nil || len(s.Downstream) > 0
	t.Follows = s.Parent != nil
	all := own
	if t.Hierarchy {
		all = withHierarchy(own, s, l.Bundle, unused, now)
	}
	t.ParentHolds = parentHolds(s)
	if t.Follows {
		t.Held = t.ParentHolds && !listsUnheld(s, own)
	} else {
		t.Held = t.ExternalRoot && onlyHeld(s, own, all)
	}
	out := others.Select(all, l.Bundle, t, now)
	if t.Follows && !t.ParentHolds && len(s.Parent.Withheld) > 0 {
		for _, why := range s.Parent.Withheld {
			out.Disabled = append(out.Disabled, "at the parent, "+why)
		}
		if len(out.CRLs) > 0 {
			out.Files = out.Lists
			out.Lists = siblings.Lists{}
		}
	}
	if t.Hierarchy && len(out.Files.CRLs) > trust.MaxCRLs { // every agent of a large fleet would get every new CRL
		out.Files = own
	}
	return out
}

// withHierarchy adds the usable CRLs of the other CAs in the hierarchy.
func withHierarchy(
	own siblings.Lists, s *document.DomainState, b *trust.Bundle, unused map[string]bool, now time.Time,
) siblings.Lists {
	if len(own.CRLs) == 0 {
		return own
	}
	roots := collect.Set(b.All(), pki.ID)
	newest := map[string]document.IssuerCRL{}
	var order []string
	for _, c := range s.Hierarchy().CRLs() {
		have, known := newest[c.Issuer]
		if !known {
			order = append(order, c.Issuer)
		}
		if !known || c.Supersedes(have) { // a cluster may also send an old CRL of another's issuer
			newest[c.Issuer] = c
		}
	}
	out := siblings.Lists{CRLs: slices.Clone(own.CRLs), Issuers: slices.Clone(own.Issuers)}
	for _, id := range order {
		c := newest[id]
		isOwn := unused[id] || s.Authorities.Get(document.KindIssuer, id) != nil
		valid := roots[c.Root] && now.Before(c.Next) && !now.After(c.Until)
		if isOwn || !valid || len(out.Issuers)+len(c.Chain) > trust.MaxIssuerCRLs {
			continue
		}
		out.CRLs = append(out.CRLs, c.CRL)
		for _, der := range c.Chain {
			if !containsDER(out.Issuers, der) {
				out.Issuers = append(out.Issuers, der)
			}
		}
	}
	return out
}

// hierarchyGaps says which CAs of a hierarchy may sign with an issuer whose CRL is not known here.
func hierarchyGaps(s *document.DomainState, now time.Time) (gaps []string) {
	if s.Parent != nil {
		gaps = collect.Map(s.Parent.Gaps, func(why string) string { return "at the parent, " + why })
	}
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Counts(now) && !coversCluster(x, now) {
			gaps = append(gaps, fmt.Sprintf("cluster %s has sent no current CRL of its issuer", s.Downstream.Name(x)))
		}
	}
	return gaps
}

// coversCluster reports whether the parent has a current CRL of every issuer with which a cluster may sign.
func coversCluster(x *document.DownstreamServer, now time.Time) bool {
	if len(x.CRLs) == 0 {
		return false
	}
	newest := slices.MaxFunc(x.CRLs, func(a, b document.IssuerCRL) int { return a.Until.Compare(b.Until) })
	issuer, err := x509.ParseCertificate(newest.Chain[0])
	if err != nil || !now.Before(newest.Next) {
		return false
	}
	// The cluster's Until is up to a sixteenth of the lifetime after the expiry of the last issuer that it got. A gap
	// of more than an eighth therefore means a newer issuer, whose CRL is missing. The cluster may sign with that once
	// the known issuer must be renewed.
	hasNewer := x.Until.Sub(issuer.NotAfter) > pki.Lifetime(issuer)/8
	return !hasNewer || !siblings.MustRenew(issuer, now)
}

// withheld explains for each reason that proxies get no CRLs.
func withheld(reasons ...[]string) []string {
	const effect = "proxies get no CRLs, so their handshakes admit revoked certificates: "
	return collect.Map(slices.Concat(reasons...), func(why string) string { return effect + why })
}

// undeclared is the warning for proxies that have CRLs although unknown CAs may share the root.
const undeclared = "the root's key is external and no siblings are declared. Envoy already has the CRLs of this CA " +
	"and of its downstream clusters, and rejects all workloads of any other CA under the same roots. If there is " +
	"one, such as istiod, declare it under siblings in the server's config"
