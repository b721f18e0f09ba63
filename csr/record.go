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
	s.sampler.Offer(cert)
	s.agents.Issued(r.api, g.id.String(), cert.NotAfter)
	if r.trial { // no gate may wait for it
		s.logger.Info("issued a trial certificate", "spiffe_id", g.id.String(), "issuer", g.by.Issuer().SKI())
		return
	}
	s.recordIssued(ctx, c, g, r, g.by.Leaf(cert))
}

// reserve announces the certificate's lifetime to the other replicas. If that fails, it returns an issuer that limits
// the lifetime.
func (s *Service) reserve(ctx context.Context, i *ca.Issuer, asked time.Duration) (*ca.Issuer, error) {
	end := time.Now().Add(s.profile.Lifetime(asked) + time.Second) // allows for the time until signing
	end = clock.Earlier(end, i.NotAfter())
	until, err := s.ledger.Reserve(ctx, end)
	if err == nil && !until.IsZero() {
		i = i.Until(until)
	}
	return i, err
}

// recordIssued tells the ledger who was issued a certificate.
func (s *Service) recordIssued(ctx context.Context, c caller, g grant, r certRequest, leaf evidence.Leaf) {
	if len(r.agent) > 0 {
		s.ledger.ToAgentFrom(c.ID.String(), r.agent, c.attestation.PodHash, s.origin(c, r.pod != ""), leaf)
		s.observeIssued(c, g, r, leaf)
		return
	}
	if closeIfRetired(ctx, g.by.Issuer().Bundle()) {
		leaf.Generation = 0 // stays behind until it has called on a new connection
	}
	who := c.client(g.id.String(), g.exact)
	who.NodeKey = s.nodeKey(c)
	who.API = r.api
	who.CallerPod = c.pod()
	if r.linkerd != nil {
		// the response has no roots
		who.FixedRoots = true
		who.PodName = c.PodName
		leaf.Generation = 0
	}
	if c.shown != nil {
		who.Shown = hex.EncodeToString(c.shown.SerialNumber.Bytes())
	}
	s.ledger.ToClient(who, leaf)
}
