package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/pki"
)

// SignsIssuers returns an error if this server cannot sign issuers for downstream CAs.
func (a *Manager) SignsIssuers() error {
	doc := a.Document()
	root, err := doc.Active(a.config.Domain, document.KindRoot)
	if err != nil {
		return err
	}
	if _, err := doc.ClusterSigner(a.config.Domain, root); err != nil {
		return fmt.Errorf("this server cannot sign issuers for other servers: %w", err)
	}
	return nil
}

// SignIssuer signs a downstream CA's issuer under the active root, and returns its chain without the root. It does not
// change the document, and holds no lock while signing.
func (a *Manager) SignIssuer(
	ctx context.Context, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
) ([]*x509.Certificate, error) {
	doc := a.Document()
	root, err := doc.Active(a.config.Domain, document.KindRoot)
	if err != nil {
		return nil, err
	}
	above, err := a.ClusterSigner(ctx, doc, root)
	if err != nil {
		return nil, err
	}
	cert, err := above.SignSubordinate(ctx, pub, terms, who)
	if err != nil {
		return nil, err
	}
	return append([]*x509.Certificate{cert}, above.Chain()...), nil
}

// ClusterSigner opens the authority that signs the clusters' issuers under a root: the root itself if this CA has its
// key, and otherwise this CA's issuer under it, the intermediate.
func (a *Manager) ClusterSigner(
	ctx context.Context, doc *document.Document, root *document.Authority,
) (*ca.Issuer, error) {
	x, err := doc.ClusterSigner(a.config.Domain, root)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the root key is held externally, and this server cannot sign issuers: %w", err)
	case x.Kind == document.KindRoot:
		return a.RootSigner(ctx, doc, x.ID)
	}
	if err := a.MaySign(); err != nil {
		return nil, err
	}
	use, err := a.cache.Open(ctx, doc, x)
	return use.Issuer, err
}

// checkFitsClusters refuses an imported issuer whose path length does not let it sign the issuers of the downstream
// clusters. path lacks the root. Such an issuer is accepted if the active one is running out, because this CA's own
// workloads then need it.
func (a *Manager) checkFitsClusters(
	doc *document.Document, root string, path []*x509.Certificate, now time.Time,
) error {
	state := a.stateOf(doc)
	x := state.Authorities.Get(document.KindRoot, root)
	if x == nil || !state.Hierarchy().NeedsIntermediate(now) {
		return nil
	}
	active, err := doc.Active(a.config.Domain, document.KindIssuer)
	if err != nil || (active.RootID() == root && runsOut(active, now)) {
		return nil
	}
	cert, err := x.X509()
	if err != nil {
		return err
	}
	err = pki.CheckPathLength(append(slices.Clip(path), cert), 1, x.DomainOf(doc.CurrentDomain(a.config.Domain)).String())
	if err != nil {
		return fmt.Errorf("the issuer could not sign the issuers of the downstream clusters: %w", err)
	}
	return nil
}

// runsOut reports whether an issuer is invalid, or in the last quarter of its lifetime.
func runsOut(x *document.Authority, now time.Time) bool {
	begin, lifetime, err := x.Lifetime()
	return err != nil || outsideValidity(x, now) || now.Sub(begin) > lifetime/4*3
}

// checkKeepsSigning returns an error if the active issuer signs the issuers of the downstream clusters, and the
// prepared issuer next could not.
func (a *Manager) checkKeepsSigning(doc *document.Document, next *document.Authority, now time.Time) error {
	td := a.config.Domain
	if !a.offline() || !a.stateOf(doc).Hierarchy().NeedsIntermediate(now) || a.SignsIssuers() != nil {
		return nil
	}
	if err := doc.CheckIntermediate(td, next); err != nil {
		return rejectedByClusters{err}
	}
	return nil
}

// rejectedByClusters is the reason of a pendingError whose issuer could not sign the issuers of the downstream
// clusters.
type rejectedByClusters struct{ error }
