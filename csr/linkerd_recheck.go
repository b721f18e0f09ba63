package csr

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// Recheck returns a function that checks whether the caller of an open stream would still pass PolicyPeer. It fails
// once the client certificate has expired or its identity is revoked. It verifies the signatures only once, so it is
// cheap enough to call every few seconds for every stream. The function is not safe for concurrent use.
func (s *LinkerdServer) Recheck(ctx context.Context) func() error {
	certs := peerCertificates(ctx)
	var verified trust.ID // zero until PolicyPeer has succeeded
	return func() error {
		if !verified.IsZero() && time.Now().Before(certs[0].NotAfter) && s.validity.notRevoked(verified, nil) == nil {
			return nil
		}
		// If the certificate is rejected, this also closes the connection, so that the proxy presents its current one.
		p, err := s.PolicyPeer(ctx)
		verified = p.ID
		return err
	}
}
