package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// DownstreamSigner opens the authority that signs the issuers of downstream CAs.
type DownstreamSigner struct {
	domain  trust.Domain
	replica *replica.Replica
	cache   *Issuers
}

// SignsIssuers returns an error if this server cannot sign issuers for downstream CAs.
func (d *DownstreamSigner) SignsIssuers() error {
	doc := d.replica.Document()
	root, err := doc.Active(d.domain, document.KindRoot)
	if err != nil {
		return err
	}
	if _, err := doc.ClusterSigner(d.domain, root); err != nil {
		return fmt.Errorf("this server cannot sign issuers for other servers: %w", err)
	}
	return nil
}

// SignIssuer signs a downstream CA's issuer under the active root, and returns its chain without the root. It does not
// change the document, and holds no lock while signing.
func (d *DownstreamSigner) SignIssuer(
	ctx context.Context, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
) ([]*x509.Certificate, error) {
	doc := d.replica.Document()
	root, err := doc.Active(d.domain, document.KindRoot)
	if err != nil {
		return nil, err
	}
	above, err := d.ClusterSigner(ctx, doc, root)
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
func (d *DownstreamSigner) ClusterSigner(
	ctx context.Context, doc *document.Document, root *document.Authority,
) (*ca.Issuer, error) {
	x, err := doc.ClusterSigner(d.domain, root)
	switch {
	case err != nil:
		return nil, fmt.Errorf("the root key is held externally, and this server cannot sign issuers: %w", err)
	case x.Kind == document.KindRoot:
		signer, _, err := d.cache.Root(ctx, doc, x.ID)
		return signer, err
	}
	if err := d.replica.MaySign(); err != nil {
		return nil, err
	}
	use, err := d.cache.Open(ctx, doc, x)
	return use.Issuer, err
}
