package client

import (
	"context"
	"crypto"
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// RegistrationRequest is a machine agent's request for the certificate of a registration.
type RegistrationRequest struct {
	ID           trust.ID
	Registration string
	Key          crypto.Signer
	Replaces     time.Time       // expiry of the registration's current SVID; zero if it has none
	Current      *trust.Identity // that SVID; optional
}

// IssueRegistration is like IssuePod, for a registration of the agent's machine.
func (c *Client) IssueRegistration(
	ctx context.Context, r RegistrationRequest,
) ([]*x509.Certificate, *trust.Bundle, error) {
	req, err := c.request(r.ID, r.Key)
	if err != nil {
		return nil, nil, err
	}
	req.Registration = r.Registration
	req.ReplacesIssuer = issuerOf(r.Current)
	return c.issueBatched(ctx, req, r.Replaces)
}
