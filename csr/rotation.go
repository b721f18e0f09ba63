package csr

import (
	"context"
	"encoding/hex"
	"time"

	"google.golang.org/grpc/codes"
)

const (
	// reasonNoTrial answers a request for a trial certificate while no successor is waiting. It is not a denial.
	reasonNoTrial = "NO_TRIAL"
	// trialTTL is the longest lifetime of a trial certificate.
	trialTTL = 5 * time.Minute
)

// chooseIssuer changes the issuer of a grant in the two cases that depend on the request: a trial certificate comes
// from the successor, and an identity that has not moved stays with the predecessor while failures hold a rotation.
func (s *Service) chooseIssuer(ctx context.Context, call *IssuerCall, r certRequest, g *grant) *Denial {
	switch {
	case r.trial:
		successor, err := call.pair.Trial(ctx)
		if err != nil {
			return notReady(err)
		}
		if successor == nil {
			return &Denial{Code: codes.FailedPrecondition, Reason: reasonNoTrial, Detail: "no successor is waiting"}
		}
		g.by = s.chains.trial.Of(successor, s.ledger)
	case call.held == nil || call.pair.Moved(hex.EncodeToString(r.replaces)):
		return nil
	case g.exact && g.id.Domain() != call.held.Issuer().Domain():
		return nil
	default:
		g.by = call.held
	}
	g.id = g.id.WithDomain(g.by.Issuer().Domain())
	return nil
}
