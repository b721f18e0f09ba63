package distribute

import (
	"bytes"
	"cmp"
	"context"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file adds the CRLs of a parent CA and its downstream servers, which the authority document holds, to this CA's.

// Hierarchy is a Distributor as package fleet uses it.
type Hierarchy struct{ d *Distributor }

// Hierarchy returns the Distributor's methods for package fleet.
func (d *Distributor) Hierarchy() Hierarchy { return Hierarchy{d} }

// Signer returns the signer of the bundle key, or why it cannot sign.
func (h Hierarchy) Signer() (*trust.BundleSigner, error) { return h.d.source.Signer() }

// Settle brings this replica's CRLs up to date, and gives its agents a moment to acknowledge them.
func (h Hierarchy) Settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if len(h.d.manager.State().Revocations) > 0 { // other replicas may have just reported their matches
		_ = h.d.manager.Refresh(context.WithoutCancel(ctx)) // Unenforced reports a failure
	}
	h.d.hub.Wait(ctx)
}

// Unenforced says why this CA's CRLs may lack revoked certificates, or "". It begins with heldAtCluster while they must
// not turn on the CRLs of the fleet.
func (h Hierarchy) Unenforced() string {
	held := ""
	if state := h.d.state(); parentHolds(state) && !listsUnheld(state, h.Shared().Own()) {
		held = heldAtCluster
	}
	s := h.d.manager.State()
	if len(s.Revocations) == 0 {
		return held
	}
	all := slices.Concat(s.Off, s.Stale, s.MissingLogs)
	if s.Err != nil {
		all = append(all, s.Err.Error())
	}
	return strings.TrimSpace(held + " " + strings.Join(all, "; "))
}

// Follows sets the function that reports whether the other clusters may have new issuers that this CA has not heard of.
func (h Hierarchy) Follows(cutOff func() bool) { h.d.sent.cutOff.Store(&cutOff) }

// LoadingCRLs reports whether Istio's sidecars or an absent agent may lack the CRL of a known issuer.
func (h Hierarchy) LoadingCRLs() bool {
	return h.d.SidecarsLoading() || (!mayLeaveAgentsBehind(h.d.state()) && h.d.agentLacksCRL())
}

// Shared is a snapshot of the CRLs that this CA shares. Snapshots with the same content compare as equal.
type Shared struct {
	lists     *revocation.Lists // nil before the first
	selection *siblings.Selection
}

// Shared returns the current snapshot.
func (h Hierarchy) Shared() Shared {
	h.d.sent.mu.Lock()
	defer h.d.sent.mu.Unlock()
	return Shared{h.d.sent.lists, h.d.sent.selection.Load()}
}

// Ready reports whether CRLs have been published. OwnAndSiblings and Withheld require that.
func (s Shared) Ready() bool { return s.lists != nil && s.selection != nil }

// Own returns this CA's CRLs, in the size that fits into other CAs' documents.
func (s Shared) Own() siblings.Lists {
	if s.lists == nil {
		return siblings.Lists{}
	} else if len(s.lists.SmallCRLs) > 0 {
		return siblings.Lists{CRLs: s.lists.SmallCRLs, Issuers: s.lists.Issuers}
	}
	return siblings.Lists{CRLs: s.lists.CRLs, Issuers: s.lists.Issuers}
}

// OwnAndSiblings is Own with the CRLs of the declared siblings. known has the CRLs of the hierarchy, which are left
// out.
func (s Shared) OwnAndSiblings(known []document.IssuerCRL) siblings.Lists {
	own := s.Own()
	skip := collect.Set(slices.Concat(s.lists.CRLs, s.lists.Issuers), func(der []byte) string { return string(der) })
	for _, c := range known {
		skip[string(c.CRL)] = true
		skip[string(c.Chain[0])] = true
	}
	others := func(all [][]byte) [][]byte {
		return slices.DeleteFunc(slices.Clone(all), func(der []byte) bool { return skip[string(der)] })
	}
	return siblings.Lists{
		CRLs:    slices.Concat(own.CRLs, others(s.selection.ForClusters().CRLs)),
		Issuers: slices.Concat(own.Issuers, others(s.selection.ForClusters().Issuers)),
	}
}

// Withheld says why some CA under the roots has no CRLs, or may have none, so that no proxy may have any.
func (s Shared) Withheld() []string {
	if len(s.lists.CRLs) == 0 {
		return []string{"the parent has no CRLs; see `chancery status` there"}
	}
	if s.selection.Holds() {
		return []string{undeclaredAtParent}
	}
	return slices.Concat(s.selection.Disabled, s.selection.Missing)
}

// RootCRLs returns the CRLs of the roots.
func (s Shared) RootCRLs() [][]byte { return s.selection.RootCRLs }

// Gaps says why the sidecars of downstream servers might reject healthy peers if they had the shared CRLs.
func (s Shared) Gaps() []string {
	if s.selection.Siblings {
		return []string{"siblings are declared, whose new issuers do not wait for downstream servers"}
	}
	return s.selection.Gaps
}

// selectCRLs returns what proxies get. The CRLs of the hierarchy count like this CA's own: one that is missing or has
// expired is left out, and affects only its issuer's leaves. So no cluster can lift the revocations of the others. If
// the parent withholds CRLs, they go only to files.
func (d *Distributor) selectCRLs(l *revocation.Lists, now time.Time) *siblings.Selection {
	own := siblings.Lists{CRLs: l.CRLs, Issuers: l.Issuers}
	t := d.topology(now)
	t.Orphaned = l.Orphaned
	s := d.state()
	// In a hierarchy, proxies get CRLs only while something is revoked, so a cluster can join without them.
	t.Hierarchy = s.Parent != nil || len(s.Downstream) > 0
	t.Follows = s.Parent != nil
	all := own
	if t.Hierarchy {
		all = withHierarchy(own, s, l.Bundle, now)
	}
	t.ParentHolds = parentHolds(s)
	if t.Follows {
		t.Held = t.ParentHolds && !listsUnheld(s, own)
	} else {
		t.Held = t.ExternalRoot && onlyHeld(s, own, all)
	}
	out := d.siblings.Select(all, l.Bundle, t, now)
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
func withHierarchy(own siblings.Lists, s *document.DomainState, b *trust.Bundle, now time.Time) siblings.Lists {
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
		isOwn := s.Authorities.Get(document.KindIssuer, id) != nil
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

// downstream returns the servers that follow this one and may have valid leaves.
func (d *Distributor) downstream(now time.Time) (_ *document.DomainState, all []*document.DownstreamServer) {
	s := d.state()
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Counts(now) {
			all = append(all, x)
		}
	}
	return s, all
}

// awaitDownstream waits until every downstream server that is not silent has applied the revocations, and has the CRLs
// that they cause in the other clusters. A server whose CRL was discarded may send a better one within seconds.
func (d *Distributor) awaitDownstream(ctx context.Context) {
	for {
		next := d.config.Authority.NextDocument()
		now := time.Now()
		s, all := d.downstream(now)
		revision := s.Revision()
		awaited := func(x *document.DownstreamServer) bool {
			return (x.Applied() < revision || x.Refused != "") && now.Sub(x.Contact) <= document.SilentAfter
		}
		if !slices.ContainsFunc(all, awaited) || !clock.Await(ctx, next) {
			return
		}
	}
}

// downstreamGaps says in which downstream servers the revocations may be incomplete.
func (d *Distributor) downstreamGaps() (out []string) {
	s, all := d.downstream(time.Now())
	if len(s.Revocations) == 0 {
		return nil
	}
	revision := s.Revision()
	for _, x := range all {
		switch name := s.Downstream.Name(x); {
		case x.Report == nil:
			out = append(out, fmt.Sprintf("cluster %s has never reported", name))
		case x.Applied() < revision:
			out = append(out, fmt.Sprintf("cluster %s has not confirmed the newest revocations and CRLs, and last "+
				"reported at %s", name, text.Time(x.Contact)))
		default:
			unenforced := strings.TrimSpace(strings.TrimPrefix(x.Report.Unenforced, heldAtCluster))
			if why := cmp.Or(x.Refused, unenforced, x.Report.Failure); why != "" {
				out = append(out, fmt.Sprintf("cluster %s: %s", name, why))
			}
		}
	}
	for _, p := range forgottenProblems(s, time.Now()) {
		out = append(out, p.Sentence()+". "+ReplaceRoot(s))
	}
	return out
}

// abandonedGaps names the clusters whose SVIDs may still verify after a rollback, although they cannot be revoked.
// A cluster that knows the abandoned root's cross-certificate keeps its issuers under it, as this CA does.
func (d *Distributor) abandonedGaps() (out []string) {
	const warning = "cluster %s cannot revoke any SVIDs that it issued under the abandoned root %s; " +
		"its CA did not keep the cross-certificate"
	s, clusters := d.downstream(time.Now())
	for _, c := range s.CrossSigned {
		hasLeaves := func(a document.Authority) bool {
			abandoned := a.Root == c.Signer && strings.HasSuffix(a.Chain, c.Certificate)
			return abandoned && time.Since(s.Succession().LastSigned(&a)) < d.config.Profile.MaxTTL()
		}
		cross, _ := pem.Decode([]byte(c.Certificate))
		if cross == nil || !slices.ContainsFunc(s.Authorities, hasLeaves) {
			continue
		}
		stillSigns := func(crl document.IssuerCRL) bool {
			return crl.Added != 0 && bytes.Equal(crl.Chain[len(crl.Chain)-1], cross.Bytes)
		}
		for _, x := range clusters {
			if !slices.ContainsFunc(x.CRLs, stillSigns) {
				out = append(out, fmt.Sprintf(warning, s.Downstream.Name(x), c.Root))
			}
		}
	}
	return out
}

// checkRestorable refuses to restore an identity that the parent has revoked.
func (d *Distributor) checkRestorable(id trust.ID) error {
	s := d.state()
	if s.Parent != nil && slices.ContainsFunc(s.Revocations, func(r document.Revocation) bool {
		return r.Names(id) && r.Restored == nil && slices.Contains(s.Parent.Revoked, r.ID)
	}) {
		return fmt.Errorf("the parent has revoked %s; run `chancery restore %[1]s` there", id)
	}
	return nil
}
