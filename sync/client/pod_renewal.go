package client

import (
	"context"
	"crypto/x509"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// lastResort is how soon a pod's SVID must expire for a node agent to renew it by certificate. The server cannot link
// such a renewal to the agent, so a CA rotation would wait for the new SVID to expire.
const lastResort = 10 * time.Minute

// mayRenewByCertificate reports whether a pod's SVID is about to expire only because the agent's token is unusable.
// That happens after an API server outage until the kubelet has refreshed the token, and during one if the token needs
// a TokenReview.
func mayRenewByCertificate(current *trust.Identity, err error) bool {
	if current == nil || !refusedFor(err, reasonTokenExpired, reasonNotReady) {
		return false
	}
	left := time.Until(current.NotAfter())
	return left > 0 && left < lastResort
}

// renewByCertificate renews a pod's SVID with that SVID as the only credential, as the pod's own sidecar would.
func (c *Client) renewByCertificate(
	ctx context.Context, r MemberRequest,
) (chain []*x509.Certificate, bundle *trust.Bundle, err error) {
	req, err := c.request(r.ID, r.Key, r.Current)
	if err != nil {
		return nil, nil, err
	}
	err = c.askAll(c.withCluster(ctx), r.Current, func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		resp, err := c.send(ctx, conn, t, &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{req}})
		if err == nil {
			chain, bundle, err = c.read(resp, 0)
		}
		return err
	})
	return chain, bundle, err
}
