package controller

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file finds out beforehand whether a CA can sign the issuers of clusters under an external root.

// probeTime limits the wait for a parent CA's answer. One that needs an approval is judged by its earlier answers.
const probeTime = 5 * time.Second

// intermediateSource is a Parent that can be asked for an intermediate.
type intermediateSource interface {
	// Intermediate returns its last response, and whether that request was for an intermediate. With ask, it sends one.
	Intermediate(ctx context.Context, td trust.Domain, ask bool) (chain []*x509.Certificate, requested bool, _ error)
	IsChancery() bool
}

var errUnderChancery = errors.New("the issuers under that root come from a parent Chancery, and a fleet has only two " +
	"levels. Run `chancery downstream add NAME --server HOST:PORT` at that parent instead, and give the cluster those values")

// CheckSignsIssuers returns an error, with the remedy, unless this CA can sign the issuers of a further cluster, or
// will get an intermediate for that by itself. If ask is set, it may ask its parent CA.
func (m *Manager) CheckSignsIssuers(ctx context.Context, ask bool) error {
	doc := m.config.Authority.Document()
	td := m.config.Domain
	root, err := doc.Active(td, document.KindRoot)
	if err != nil {
		return err
	}
	roots := []*document.Authority{root}
	if r := doc.Rotating(td); r != nil && r.Reason == document.ReasonCompromised && r.ToRoot != root.ID {
		roots[0] = doc.Of(td).Get(document.KindRoot, r.ToRoot) // a new cluster never gets the old root
	} else if r != nil && r.ToRoot != root.ID {
		roots = append(roots, doc.Of(td).Get(document.KindRoot, r.ToRoot))
	}
	for _, root := range roots {
		if root == nil || root.HasKey() {
			continue
		}
		cert, err := root.X509()
		if err != nil {
			return err
		}
		of := root.DomainOf(doc.CurrentDomain(td))
		if _, unfit := doc.ClusterSigner(td, root); unfit != nil && ask {
			err = m.probeIntermediate(ctx, cert, of)
		}
		if err == nil {
			err = m.checkPathLength(doc, cert, of)
		}
		if err != nil {
			return fmt.Errorf("this CA cannot sign issuers for other servers under root %q: %w", cert.Subject, err)
		}
	}
	return nil
}

// probeIntermediate asks the parent CA for an intermediate, if it supplies the issuers under a root. It returns the
// parent's refusal.
func (m *Manager) probeIntermediate(ctx context.Context, root *x509.Certificate, td trust.Domain) error {
	source, ok := m.config.Parent.(intermediateSource)
	if !ok || source.IsChancery() || m.config.Authority.FilesPath(root) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if _, _, err := source.Intermediate(ctx, td, true); err != nil && ctx.Err() == nil {
		return fmt.Errorf("asking the parent CA for an intermediate with path length 1: %w", err)
	}
	return nil
}

// checkPathLength judges an external root by what is known of the source of its issuers.
func (m *Manager) checkPathLength(doc *document.Document, root *x509.Certificate, td trust.Domain) error {
	check := func(path []*x509.Certificate, further int, remedy string) error {
		if err := pki.CheckPathLength(path, further, td.String()); err != nil {
			return fmt.Errorf("%w%s", err, remedy)
		}
		return nil
	}
	if path := m.config.Authority.FilesPath(root); path != nil && !m.config.Follows {
		return check(path, 1, ", and put it into the issuer's files")
	}
	var offered []*x509.Certificate
	source, parented := m.config.Parent.(intermediateSource)
	requested := false
	if parented {
		offered, requested, _ = source.Intermediate(context.Background(), td, false) // it fails only when it asks
	}
	offers := pki.Leads(offered, root)
	chanceryParent := parented && source.IsChancery()
	mayBeParentsRoot := offers || offered == nil
	if m.config.Follows || (chanceryParent && mayBeParentsRoot) {
		return errUnderChancery
	}
	path := []*x509.Certificate{root}
	state := doc.Of(m.config.Domain)
	issuer := state.IssuerUnder(pki.ID(root))
	if issuer != nil {
		var err error
		if path, err = state.PathToRoot(issuer); err != nil || doc.CheckIntermediate(m.config.Domain, issuer) == nil {
			return err
		}
	}
	if offers {
		path = pki.Paths(offered, []*x509.Certificate{root})[0]
	}
	const ofParent = ". That is the parent CA's last answer; `downstream add` and `rotate start` ask it again"
	switch {
	case offers && requested:
		return check(path, 1, ofParent)
	case offers:
		return check(path[1:], 2, ofParent)
	case issuer == nil:
		return check(path, 2, "")
	case parented && len(path) > 1:
		return check(path[1:], 2, "")
	}
	return check(path, 1,
		". Have the request of `chancery authority csr` signed so, and run `chancery authority import CHAIN.pem`")
}

// hasClusters reports whether a rotation to a root, which is nil if it is generated, needs an intermediate.
func (m *Manager) hasClusters(doc *document.Document, root *x509.Certificate, now time.Time) bool {
	return root != nil && doc.Of(m.config.Domain).NeedsIntermediate(now)
}

// checkFollowed refuses an external root under which the clusters would get no issuers. root may be nil.
func (m *Manager) checkFollowed(doc *document.Document, root *x509.Certificate, td trust.Domain, now time.Time) error {
	if !m.hasClusters(doc, root, now) {
		return nil
	}
	err := m.checkPathLength(doc, root, td)
	if errors.Is(err, errUnderChancery) {
		err = fmt.Errorf("%w. Once each cluster follows that parent, run `chancery downstream forget NAME` here", err)
	}
	if err != nil {
		return fmt.Errorf("the downstream clusters would get no issuers under root %q: %w", root.Subject, err)
	}
	return nil
}

// checkUndone is checkFollowed for a document whose rotation returns to a kept root.
func (m *Manager) checkUndone(doc *document.Document, now time.Time) error {
	state := doc.Of(m.config.Domain)
	if state.Rotation == nil {
		return nil
	}
	root := state.Get(document.KindRoot, state.Rotation.ToRoot)
	if root == nil || root.HasKey() {
		return nil
	}
	cert, err := root.X509()
	if err != nil {
		return err
	}
	return m.checkFollowed(doc, cert, root.DomainOf(doc.CurrentDomain(m.config.Domain)), now)
}
