package csr

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// issued records a certificate before it is delivered.
func (s *Service) issued(ctx context.Context, c caller, g grant, r certRequest, cert *ca.Certificate) {
	s.sampler.Offer(cert) // it verifies some certificates, as a peer would
	s.agents.Issuances.Add(r.api, g.id.String(), cert.NotAfter)
	if r.trial { // keep it out of the ledger, so that no rotation waits for it
		s.logger.Info("issued a trial certificate", "spiffe_id", g.id.String(), "issuer", g.by.Issuer().SKI())
		return
	}
	s.recordIssued(ctx, c, g, r, g.by.Leaf(cert))
}

// reserve makes sure that the other replicas know how late this replica's certificates may expire, and returns the
// issuer to sign with. If a later expiry cannot be announced, the returned issuer shortens the certificate.
func (s *Service) reserve(ctx context.Context, i *ca.Issuer, asked time.Duration) (*ca.Issuer, error) {
	end := time.Now().Add(s.profile.Lifetime(asked) + time.Second) // allows for the time until signing
	end = clock.Earlier(end, i.NotAfter())
	until, err := s.ledger.Reserve(ctx, end)
	if err == nil && !until.IsZero() {
		i = i.Until(until)
	}
	return i, err
}

// recordIssued tells the ledger who was issued a certificate. An agent reports by itself which certificates and roots
// it uses. For any other client, the ledger has only this record, in which leaf.Generation is the generation of the
// bundle that the client is taken to have.
func (s *Service) recordIssued(ctx context.Context, c caller, g grant, r certRequest, leaf evidence.Leaf) {
	if len(r.agent) > 0 {
		s.ledger.Recorder.ToAgentFrom(c.ID.String(), r.agent, c.attestation.PodHash, s.origin(c, r.pod != ""), leaf)
		s.observeIssued(c, g, r, leaf)
		return
	}
	if closeIfRetired(ctx, g.by.Issuer().Bundle()) {
		// The client counts as lacking the current bundle until it has called on a new connection.
		leaf.Generation = 0
	}
	who := c.client(g.id.String(), g.exact)
	who.NodeKey = s.nodeKey(c)
	who.API = r.api
	who.CallerPod = c.pod()
	if r.linkerd != nil {
		// The response has no roots, so a Linkerd proxy keeps those that it started with.
		who.FixedRoots = true
		who.PodName = c.PodName
		leaf.Generation = 0
	}
	if c.shown != nil {
		who.Shown = hex.EncodeToString(c.shown.SerialNumber.Bytes())
	}
	s.ledger.Recorder.ToClient(who, leaf)
}
