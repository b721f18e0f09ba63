package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
)

// openParented opens the active issuer. If it is missing, plugged in, expired or not yet valid, the parent CA is
// asked for a new one once the server runs.
func (a *Keeper) openParented(ctx context.Context) error {
	c := a.config
	if !a.offline() {
		return errors.New(
			"a parent CA is configured, but this server has the root key and needs none; remove `parent` from the " +
				"config. The parent's root needs a new CA, which `chancery authority init --root FILE` creates in " +
				"an empty state")
	}
	issuer, err := a.Document().Active(c.Domain, KindIssuer)
	if err != nil || !issuer.HasKey() {
		return nil
	}
	if outsideValidity(issuer, time.Now()) {
		return nil
	}
	use, err := a.activeOf(ctx, a.Document())
	if err != nil {
		return err
	}
	a.swap(ctx, use)
	return nil
}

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
