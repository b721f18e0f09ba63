package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
)

// SignsIssuers returns an error if this server cannot sign issuers for downstream CAs.
func (a *Keeper) SignsIssuers() error {
	root, err := a.Document().Active(a.config.Domain, KindRoot)
	if err != nil {
		return err
	}
	if !root.HasKey() {
		return errors.New("the root key is held externally, so this server cannot sign issuers for other servers")
	}
	return nil
}

// SignIssuer signs a downstream CA's issuer with the root, and returns its chain without the root. It does not change
// the document, and holds no lock while signing.
func (a *Keeper) SignIssuer(
	ctx context.Context, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
) ([]*x509.Certificate, error) {
	root, _, err := a.held.Root(ctx, a.Document(), "")
	if err != nil {
		return nil, err
	}
	cert, err := root.SignSubordinate(ctx, pub, terms, who)
	if err != nil {
		return nil, err
	}
	return append([]*x509.Certificate{cert}, root.Chain()...), nil
}
