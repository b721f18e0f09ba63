package distribute

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// reselectEvery bounds how late a sibling's CRL is found to be close to expiry.
const reselectEvery = 30 * time.Second

// selected records what the current selection was made from.
type selected struct {
	revision, version uint64 // of the siblings and of the authority document
	at                time.Time
}

// SiblingService returns the gRPC service from which sibling CAs fetch this CA's CRLs.
func (d *Distributor) SiblingService() *grpc.ServiceDesc { return d.service.Desc() }

// topology reads from the document which other CAs there are or may be.
func (d *Distributor) topology(now time.Time) (t siblings.Topology) {
	state := d.config.Authority.Document().Domains[d.config.Domain.String()]
	t.SPIRE = state.Followed != nil
	for i := range state.Authorities {
		a := &state.Authorities[i]
		t.ExternalRoot = t.ExternalRoot || (a.Kind == document.KindRoot && !a.HasKey())
	}
	for _, b := range state.DownstreamIssuers {
		if now.Before(b.Until) && state.Authorities.Get(document.KindRoot, b.Root) != nil && !slices.Contains(t.Downstream, b.To) {
			t.Downstream = append(t.Downstream, b.To)
		}
	}
	return t
}

// reselect updates the selection if it may be outdated, and reports whether the CRLs for agents changed. The caller
// holds sent.mu.
func (d *Distributor) reselect() bool {
	now := time.Now()
	last := d.sent.selected
	next := selected{d.siblings.Revision(), d.config.Authority.Document().Version, now}
	if next.revision == last.revision && next.version == last.version && now.Sub(last.at) < reselectEvery {
		return false
	}
	s := d.selectCRLs(d.sent.lists, now)
	d.siblings.AddSidecars(s, d.state(), d.sent.lists.Bundle, d.sent.lists.RootCRLs, now)
	s.Gaps = append(s.Gaps, hierarchyGaps(d.state(), now)...)
	d.sent.selected = next
	before := d.sent.selection.Swap(s)
	d.delivery.recordIssuers(before, s, now)
	hadCRLs := before != nil && len(before.CRLs) > 0
	if s.Undeclared && len(s.CRLs) > 0 && !hadCRLs {
		d.config.Logger.Warn(undeclared)
	}
	return before == nil || !s.Equal(&before.Lists) || !s.Files.Equal(&before.Files) ||
		!slices.EqualFunc(s.RootCRLs, before.RootCRLs, bytes.Equal)
}

// undeclared is the warning for proxies that have CRLs although unknown CAs may share the root.
const undeclared = "the root's key is external and no siblings are declared. Envoy already has the CRLs of this CA " +
	"and of its downstream clusters, and rejects all workloads of any other CA under the same roots. If there is " +
	"one, such as istiod, declare it under siblings in the server's config"

// selection returns the CRLs that proxies get, and why. It is empty, not nil, before the first CRLs are signed.
func (d *Distributor) selection() *siblings.Selection {
	if s := d.sent.selection.Load(); s != nil {
		return s
	}
	return new(siblings.Selection)
}

// withheld explains for each reason that proxies get no CRLs.
func withheld(reasons ...[]string) []string {
	const effect = "proxies get no CRLs, so their handshakes admit revoked certificates: "
	return collect.Map(slices.Concat(reasons...), func(why string) string { return effect + why })
}

// warnings says what a revocation may do to other CAs' workloads.
func (d *Distributor) warnings() (out []string) {
	s := d.selection()
	if len(s.Disabled) > 0 || len(d.manager.State().Off) > 0 {
		return nil
	}
	if s.Undeclared && len(s.CRLs) > 0 {
		out = append(out, undeclared)
	}
	for _, l := range s.Lost {
		if !l.Expired && len(s.Missing) == 0 {
			out = append(out, fmt.Sprintf("while a certificate is revoked, Envoy rejects all workloads of sibling %s, "+
				"which has no usable CRLs: %s", l.Name, l.Why))
		}
	}
	return out
}

// awaitSiblings returns once siblings that send no report have had time to fetch the CRL of this CA's newest issuer.
func (d *Distributor) awaitSiblings(ctx context.Context) {
	d.sent.mu.Lock()
	wait := time.Until(d.sent.newIssuer.Add(siblings.Lead))
	d.sent.mu.Unlock()
	if wait > 0 && len(d.siblings.Unreported(d.state(), time.Now())) > 0 {
		clock.Sleep(ctx, wait)
	}
}
