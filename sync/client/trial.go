package client

import (
	"context"
	"crypto"
	"crypto/x509"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/trust"
)

const reasonNoTrial = "NO_TRIAL"

// IssueTrial requests a trial certificate for the identity of a pod, of a registration, or with neither for the
// client's own. The chain is nil if no rotation's successor is waiting. generation is that of the bundle for which the
// server has answered, also if it has refused.
func (c *Client) IssueTrial(
	ctx context.Context, id trust.ID, podUID, registration string, key crypto.Signer,
) (chain []*x509.Certificate, generation uint64, _ error) {
	req, err := c.request(id, key, nil)
	if err != nil {
		return nil, 0, err
	}
	req.Trial = true
	req.PodUid = podUID
	req.Registration = registration
	err = c.ask(ctx, func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		resp, err := c.call(ctx, conn, t, req)
		if err != nil {
			return err
		}
		result := resp.GetResults()[0]
		generation = resp.GetBundle().GetGeneration()
		if r := result.GetRefusal(); r != nil && r.GetReason() != reasonNoTrial {
			return refusedOf(r)
		}
		if result.GetCertificate().GetTrial() {
			chain, err = ParseCertificates(result.GetCertificate().GetChain())
		}
		return err
	})
	return chain, generation, err
}
