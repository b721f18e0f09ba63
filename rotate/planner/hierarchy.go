package planner

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Hierarchy has what changes for rotations in a parent CA, and in a downstream server that follows it.
type Hierarchy struct {
	config        *Config
	gatherer      *Gatherer
	dependents    *Dependents
	roots         *NewRoots
	intermediates *intermediateCheck
}

// ReportForParent returns this CA's evidence for the rotations of its parent.
func (hi *Hierarchy) ReportForParent() document.Report {
	doc := hi.config.Authority.Document()
	e := hi.gatherer.evidence()
	now := time.Now()
	if r := doc.Rotating(hi.config.Domain); r != nil {
		e = hi.gatherer.CurrentEvidence(r, now)
	}
	report := phases.ReportOf(doc, hi.config.Domain, e, now)
	report.NeedsCross = hi.dependents.AwaitsDependents(doc, now)
	return report
}

// hasClusters reports whether a rotation to a root, which is nil if it is generated, needs an intermediate.
func (hi *Hierarchy) hasClusters(doc *document.Document, root *x509.Certificate, now time.Time) bool {
	return root != nil && doc.Of(hi.config.Domain).Hierarchy().NeedsIntermediate(now)
}

// CheckClusters refuses a new root under which the downstream clusters would get no issuers. root is nil if it is
// generated. migrate is nil unless the rotation is a migration.
func (hi *Hierarchy) CheckClusters(
	doc *document.Document, root *x509.Certificate, migrate *phases.Target, now time.Time,
) error {
	return hi.checkFollowed(doc, root, hi.roots.newDomain(migrate), now)
}

// checkFollowed refuses an external root for the trust domain td, if this CA has clusters and could get no intermediate
// under that root.
func (hi *Hierarchy) checkFollowed(
	doc *document.Document, root *x509.Certificate, td trust.Domain, now time.Time,
) error {
	if !hi.hasClusters(doc, root, now) {
		return nil
	}
	err := hi.intermediates.verify(doc, root, td)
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
func (hi *Hierarchy) CheckUndone(doc *document.Document, now time.Time) error {
	state := doc.Of(hi.config.Domain)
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
	return hi.checkFollowed(doc, cert, root.DomainOf(doc.CurrentDomain(hi.config.Domain)), now)
}

// CheckSignsIssuers returns an error, with the remedy, unless this CA can sign the issuers of a further cluster, or
// will get an intermediate for that by itself. If ask is set, it may ask its parent CA.
func (hi *Hierarchy) CheckSignsIssuers(ctx context.Context, ask bool) error {
	doc := hi.config.Authority.Document()
	roots, err := hi.rootsOfNewCluster(doc)
	if err != nil {
		return err
	}
	for _, root := range roots {
		if root == nil || root.HasKey() { // this CA signs the intermediate itself
			continue
		}
		cert, err := root.X509()
		if err != nil {
			return err
		}
		domain := root.DomainOf(doc.CurrentDomain(hi.config.Domain))
		if _, lacksIntermediate := doc.ClusterSigner(hi.config.Domain, root); lacksIntermediate != nil && ask {
			err = hi.intermediates.probe(ctx, cert, domain)
		}
		if err == nil {
			err = hi.intermediates.verify(doc, cert, domain)
		}
		if err != nil {
			return fmt.Errorf("this CA cannot sign issuers for other servers under root %q: %w", cert.Subject, err)
		}
	}
	return nil
}

// rootsOfNewCluster returns the roots under which a cluster that joins now needs issuers. One that does not exist yet
// is nil.
func (hi *Hierarchy) rootsOfNewCluster(doc *document.Document) ([]*document.Authority, error) {
	active, err := doc.Active(hi.config.Domain, document.KindRoot)
	if err != nil {
		return nil, err
	}
	state := doc.Of(hi.config.Domain)
	r := state.Rotation
	if r == nil || r.ToRoot == active.ID {
		return []*document.Authority{active}, nil
	}
	next := state.Authorities.Get(document.KindRoot, r.ToRoot)
	if r.Reason == document.ReasonCompromised {
		return []*document.Authority{next}, nil
	}
	return []*document.Authority{active, next}, nil
}
