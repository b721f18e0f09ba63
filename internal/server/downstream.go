package server

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/trust"
)

// signer signs issuers for downstream servers. Each is recorded in the authority document before it is returned, so
// that no replica retires its root, even months later.
type signer struct {
	domain    trust.Domain
	authority *authority.Keeper
}

func (s signer) sign(
	ctx context.Context, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
) ([]*x509.Certificate, error) {
	// the downstream server would pin the root of one trust domain
	if r := s.authority.Document().Rotating(s.domain); r != nil && r.Migration != nil {
		return nil, fmt.Errorf("%w: cannot sign an issuer for a downstream CA while trust domain %s migrates to %s",
			ca.ErrNotReady, r.Migration.From, r.Migration.To)
	}
	chain, err := s.authority.SignIssuer(ctx, pub, terms, who)
	if err != nil {
		return nil, err
	}
	given := document.DownstreamIssuers{To: who.SPIFFEID, Root: document.RootOf(chain), Until: chain[0].NotAfter}
	var above *x509.Certificate
	err = s.authority.ChangeQuietly(ctx, func(next *document.Document) error {
		state := next.State(s.domain)
		root, err := next.Active(s.domain, document.KindRoot)
		if err != nil {
			return err
		}
		if r := state.Rotation; root.ID != given.Root || root.Tainted != nil || r != nil && r.Migration != nil {
			return fmt.Errorf("root %s no longer signs", given.Root)
		}
		if above, err = root.X509(); err != nil {
			return err
		}
		all, changed := document.RecordDownstream(state.Below, given, time.Now())
		if !changed {
			return replica.ErrUnchanged
		}
		state.Below = all
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("%w: cannot record the issuer in the authority document: %w", ca.ErrNotReady, err)
	}
	return append(chain, above), nil // so that the downstream server can show a new root to its admin
}
