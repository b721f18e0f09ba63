package csr

import (
	"context"
	"encoding/hex"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/rotate/evidence"
)

const (
	// reasonNoTrial answers a request for a trial certificate while no successor is waiting. It is not a denial.
	reasonNoTrial = "NO_TRIAL"
	// trialTTL is the longest lifetime of a trial certificate.
	trialTTL = 5 * time.Minute
)

// issuerSource supplies the issuers of calls, and counts those calls in the ledger. It is safe for concurrent use.
type issuerSource struct {
	authority Authority
	ledger    *evidence.Ledger
	chains    IssuerCache
}

// enter takes the one snapshot of the issuers that supplies a call's leaf, chain and bundle. The call counts as in
// progress, and rotations wait for it, until the snapshot is released with Leave.
func (s *issuerSource) enter() (*IssuerCall, *Denial) {
	var err error
	r := evidence.Enter(s.ledger.InFlight, func() (*IssuerCall, *evidence.Calls) {
		var pair *authority.Pair
		if pair, err = s.authority.Issuers(); err != nil {
			return nil, nil
		}
		return s.chains.Of(pair, s.ledger)
	})
	if err != nil {
		return nil, notReady(err)
	}
	return r, nil
}

// chooseIssuer changes the issuer of a grant in two cases that occur during a rotation. A trial certificate, with which
// an agent probes its peers, comes from the successor before that signs other SVIDs. And while failures hold the
// rotation, an identity whose current SVID is not from the successor stays with the predecessor, call.held.
func (s *issuerSource) chooseIssuer(ctx context.Context, call *IssuerCall, r certRequest, g *grant) *Denial {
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
