package client

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// This file requests the certificates of an agent that serves many identities.

// MemberRequest is a node or machine agent's request for the certificate of one of its identities.
type MemberRequest struct {
	ID     trust.ID
	PodUID string // empty on a machine
	// Registration is the ID of a machine's registration, or syncwire.PodRegistration for a pod's. It is empty for a
	// pod's own identity.
	Registration string
	Key          crypto.Signer
	// Current is the SVID that is renewed, or nil. If the agent's token is unusable, the SVID of a pod's own identity
	// authenticates its renewal as a last resort.
	Current *trust.Identity
}

// IssueMember is like Issue, for an identity of the agent's node or machine. Concurrent calls are batched; a single
// call is not delayed.
func (c *Client) IssueMember(ctx context.Context, r MemberRequest) ([]*x509.Certificate, *trust.Bundle, error) {
	req, err := c.request(r.ID, r.Key, r.Current)
	if err != nil {
		return nil, nil, err
	}
	req.PodUid = r.PodUID
	req.Registration = r.Registration
	chain, bundle, err := c.Batches.issue(ctx, req)
	if r.Registration != "" || !mayRenewByCertificate(r.Current, err) {
		return chain, bundle, err
	}
	chain, bundle, second := c.renewByCertificate(ctx, r)
	if second != nil {
		return nil, nil, fmt.Errorf("%w; renewing with the pod's SVID failed too: %v", err, second)
	}
	c.config.Logger.Warn("the agent's token is unusable; renewed a pod's SVID with its certificate",
		"spiffe_id", r.ID.String(), "reason", err.Error())
	return chain, bundle, nil
}

// sendBatch completes every request of a batch. Those that one server is unable to sign go to the next.
func (c *Client) sendBatch(pending []*queued) {
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		requests := collect.Map(pending, func(x *queued) *chanceryv1.CertificateRequest { return x.req })
		resp, err := c.call(ctx, conn, t, requests...)
		if err != nil {
			return err
		}
		var retry []*queued
		for i, x := range pending {
			x.chain, x.bundle, x.err = c.bundles.takeResult(resp, i)
			if retryable(x.err) {
				retry = append(retry, x)
				err = x.err
			} else {
				close(x.done)
			}
		}
		pending = retry
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), batchTimeout)
	defer cancel()
	ctx, who, err := c.credentials.withCredentials(ctx)
	// Try the Sync stream's connection first, then every server. final means that no further attempt can help.
	final := err != nil
	if s := c.active.Current(); !final && c.failover.usable(s) {
		final, err = c.failover.callOverStream(ctx, s, do)
	}
	if !final {
		err = c.failover.askAll(ctx, who.svid, do)
	}
	for _, x := range pending {
		x.err = err
		close(x.done)
	}
}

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
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		resp, err := c.send(ctx, conn, t, &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{req}})
		if err == nil {
			chain, bundle, err = c.bundles.takeResult(resp, 0)
		}
		return err
	}
	err = c.failover.askAll(c.credentials.withCluster(ctx), r.Current, do)
	return chain, bundle, err
}
