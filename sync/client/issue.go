package client

import (
	"context"
	"crypto"
	"crypto/x509"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/trust"
)

// maxIssueResponse has room for the bundle, plain and signed, and a full batch of chains of eight ML-DSA-87
// certificates.
const maxIssueResponse = 2*trust.MaxSignedBundle + maxGathered*(64<<10)

// Issue requests a certificate for the key. It returns the chain, leaf first and not yet verified, and the bundle.
func (c *Client) Issue(ctx context.Context, key crypto.Signer) ([]*x509.Certificate, *trust.Bundle, error) {
	ctx, who, err := c.credentials.withCredentials(ctx)
	if err != nil {
		return nil, nil, err
	}
	req, err := c.request(c.config.ID, key, who.svid)
	if err != nil {
		return nil, nil, err
	}
	var chain []*x509.Certificate
	var bundle *trust.Bundle
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		resp, err := c.call(ctx, conn, t, req)
		if err != nil {
			return err
		}
		chain, bundle, err = c.bundles.takeResult(resp, 0)
		return err
	}
	// Try the Sync stream's connection if the server asked for this renewal. final means that no other can help.
	final := false
	if s := c.streamConnection(who); s != nil {
		final, err = c.failover.callOverStream(ctx, s, do)
	}
	if !final {
		err = c.failover.askAll(ctx, who.svid, do)
	}
	if err != nil {
		return nil, nil, err
	}
	return chain, bundle, nil
}

// streamConnection returns the stream's connection if the server requested the renewal of the current SVID, or else
// nil. The call needs a token, because the connection's client certificate may be an older one.
func (c *Client) streamConnection(who callCredentials) *Connection {
	if who.svid == nil || who.token == "" {
		return nil
	}
	if s := c.active.For(who.svid.Leaf()); c.failover.usable(s) {
		return s
	}
	return nil
}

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
	err = c.failover.ask(ctx, func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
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

// request builds a request. replaces is the SVID that it renews, or nil.
func (c *Client) request(
	id trust.ID, key crypto.Signer, replaces *trust.Identity,
) (*chanceryv1.CertificateRequest, error) {
	der, err := pkcs10.Create(key, id.String())
	if err != nil {
		return nil, fmt.Errorf("creating CSR: %w", err)
	}
	req := &chanceryv1.CertificateRequest{Csr: der, SpiffeId: id.String(), KeyTypes: c.config.KeyTypes}
	if c.config.TTL > 0 {
		req.Lifetime = durationpb.New(c.config.TTL)
	}
	if replaces != nil {
		req.ReplacesUntil = timestamppb.New(replaces.NotAfter())
		req.ReplacesIssuer = replaces.Leaf().AuthorityKeyId
	}
	return req, nil
}

// call sends requests to one server. The response has one result for each.
func (c *Client) call(
	ctx context.Context, conn *grpc.ClientConn, t attempt, requests ...*chanceryv1.CertificateRequest,
) (*chanceryv1.IssueResponse, error) {
	return c.send(ctx, conn, t, &chanceryv1.IssueRequest{Requests: requests, Agent: c.config.Agent})
}

// send makes the call Issue, which the server handles in nativeAPI.issueBatch, in csr/native.go.
func (c *Client) send(
	ctx context.Context, conn *grpc.ClientConn, t attempt, r *chanceryv1.IssueRequest,
) (*chanceryv1.IssueResponse, error) {
	ctx, cancel := t.answer(ctx)
	defer cancel()
	known := c.Witness.seen()
	resp, err := chanceryv1.NewIssuanceClient(conn).Issue(ctx, r, grpc.MaxCallRecvMsgSize(maxIssueResponse))
	if err != nil {
		return nil, refusedBy(err)
	}
	c.Witness.seeCheckpoints(resp.GetCheckpoints(), known)
	if n := len(resp.GetResults()); n != len(r.GetRequests()) {
		return nil, fmt.Errorf("the server returned %d results; expected %d", n, len(r.GetRequests()))
	}
	return resp, nil
}
