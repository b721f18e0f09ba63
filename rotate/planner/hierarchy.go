package planner

import (
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// This file has what changes for rotations in a parent CA, and in a downstream server that follows it.

// ErrFollows refuses a command that only the parent may decide.
var ErrFollows = errors.New("this server follows its parent (parent.chancery.bundleKey), which replaces the root in " +
	"every cluster; run the command there. That includes the theft of this cluster's issuer key")

// ReportForParent returns this CA's evidence for the rotations of its parent.
func (pl *Planner) ReportForParent() document.Report {
	doc := pl.config.Authority.Document()
	e := pl.evidence()
	now := time.Now()
	if r := doc.Rotating(pl.config.Domain); r != nil {
		e = pl.CurrentEvidence(r, now)
	}
	report := phases.ReportOf(doc, pl.config.Domain, e, now)
	report.NeedsCross = pl.AwaitsDependents(doc, now)
	return report
}

// downstreamWaits tells an admin which clusters a root rotation includes. absentUntil may be zero.
func downstreamWaits(s *document.DomainState, absentUntil, now time.Time) (f foreseen) {
	following := 0
	for i := range s.Downstream {
		x := &s.Downstream[i]
		if !x.Counts(now) {
			continue
		}
		following++
		if now.Sub(x.Contact) > document.SilentAfter && len(f) < maxNamed {
			until := phases.ClusterAwaitedUntil(x, absentUntil)
			w := f.add(document.PhaseDistribute, phases.GateIssuers, "cluster %s is silent; gate issuers waits for it until %s",
				s.Downstream.Name(x), text.Time(until))
			w.Who = "cluster " + s.Downstream.Name(x)
			w.Until = until
			w.Remedy = "start its servers, or let them reach this CA"
			w.Risk("chancery downstream forget "+s.Downstream.Name(x), "its workloads may lose their connections")
		}
	}
	if following > 0 {
		f.add(document.PhaseRetire, phases.GateIssuers, "this includes %s; gate issuers waits for the gates of each",
			text.Count(following, "downstream cluster"))
	}
	return f
}

// hasClusters reports whether a rotation to a root, which is nil if it is generated, needs an intermediate.
func (pl *Planner) hasClusters(doc *document.Document, root *x509.Certificate, now time.Time) bool {
	return root != nil && doc.Of(pl.config.Domain).Hierarchy().NeedsIntermediate(now)
}

// CheckClusters refuses a new root under which the downstream clusters would get no issuers. root is nil if it is
// generated. migrate is nil unless the rotation is a migration.
func (pl *Planner) CheckClusters(
	doc *document.Document, root *x509.Certificate, migrate *phases.Target, now time.Time,
) error {
	return pl.checkFollowed(doc, root, pl.newDomain(migrate), now)
}

// checkFollowed refuses an external root for the trust domain td, if this CA has clusters and could get no intermediate
// under that root.
func (pl *Planner) checkFollowed(doc *document.Document, root *x509.Certificate, td trust.Domain, now time.Time) error {
	if !pl.hasClusters(doc, root, now) {
		return nil
	}
	err := pl.checkIntermediate(doc, root, td)
	if errors.Is(err, errUnderChancery) {
		err = fmt.Errorf("%w. Once each cluster follows that parent, run `chancery downstream forget NAME` here", err)
	}
	if err != nil {
		return fmt.Errorf("the downstream clusters would get no issuers under root %q: %w", root.Subject, err)
	}
	return nil
}

// CheckUndone refuses an undo if the downstream clusters would get no issuers under the kept root. doc must have the
// undo as its rotation.
func (pl *Planner) CheckUndone(doc *document.Document, now time.Time) error {
	state := doc.Of(pl.config.Domain)
	if state.Rotation == nil {
		return nil
	}
	root := state.Authorities.Get(document.KindRoot, state.Rotation.ToRoot)
	if root == nil || root.HasKey() {
		return nil
	}
	cert, err := root.X509()
	if err != nil {
		return err
	}
	return pl.checkFollowed(doc, cert, root.DomainOf(doc.CurrentDomain(pl.config.Domain)), now)
}
