package client

import (
	"context"
	"crypto"
	"crypto/x509"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/trust"
)

// reasonNoTrial is the refusal with which a server says that no successor is waiting.
const reasonNoTrial = "NO_TRIAL"

// IssueTrial requests a trial certificate, which the successor of a rotation signs before it becomes active. It is for
// the identity of the given pod or registration, or for the client's own if both are empty. The chain is nil if no
// successor is waiting. generation is the server's bundle generation, and is also set if the server refuses.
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
