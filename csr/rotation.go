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

// chooseIssuer changes the issuer of a grant in two cases that occur during a rotation. A trial certificate, with which
// an agent probes its peers, comes from the successor before that signs other SVIDs. And while failures hold the
// rotation, an identity whose current SVID is not from the successor stays with the predecessor, call.held.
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
		// No rotation is held, or the client's SVID is from the successor already.
		return nil
	case g.exact && g.id.Domain() != call.held.Issuer().Domain():
		// The predecessor cannot sign in the trust domain that the request insists on.
		return nil
	default:
		g.by = call.held
	}
	g.id = g.id.WithDomain(g.by.Issuer().Domain())
	return nil
}
