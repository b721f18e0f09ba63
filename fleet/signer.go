package fleet

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
)

// This file tells admins when the parent cannot sign its clusters' issuers.

// CheckSigner returns an error unless this CA can sign the issuers of a further cluster. It sends no request to this
// CA's own parent.
func (s *Service) CheckSigner() error {
	return s.env.Rotation.CheckSignsIssuers(context.Background(), false)
}

// checkAdmits refuses a command that would admit a cluster for which this CA could not sign an issuer.
func (s *Service) checkAdmits(ctx context.Context) error {
	s.env.Authority.Refresh(ctx) // validate against the newest document
	if err := s.env.Rotation.CheckSignsIssuers(ctx, true); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}

// signerProblems reports a parent under an external root that cannot sign its clusters' issuers, now or with its next
// intermediate. It skips a compromised intermediate, which the rotation reports.
func (s *Service) signerProblems(now time.Time) []health.Finding {
	doc := s.env.Authority.Document()
	td := s.env.Domain
	state := doc.Of(td)
	root, err := doc.Active(td, document.KindRoot)
	if err != nil || root.HasKey() {
		return nil
	}
	anyLive := slices.ContainsFunc(state.Downstream, func(x document.DownstreamServer) bool { return x.Counts(now) })
	active := state.Succession().IssuerUnder(root.ID)
	hasClusters := anyLive || state.Hierarchy().NeedsIntermediate(now)
	compromised := active != nil && active.Tainted != nil
	if !hasClusters || compromised {
		return nil
	}
	if _, err := doc.ClusterSigner(td, root); err != nil {
		return health.List("downstream.intermediate", health.CriticalIf(anyLive), "this CA",
			"cannot sign the issuers of its clusters", err.Error())
	}
	if next := doc.Prepared(td); next != nil {
		if err := doc.CheckIntermediate(td, next); err != nil {
			return health.Warn("downstream.intermediate", "this CA",
				"holds back its next issuer, which could not sign those of its clusters", err.Error())
		}
	}
	return nil
}
