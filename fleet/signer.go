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

// CheckSigner is Rotation.CheckSignsIssuers without a request to the parent CA.
func (s *Service) CheckSigner() error {
	return s.env.Rotation.CheckSignsIssuers(context.Background(), false)
}

// checkAdmits refuses a command that would admit a cluster which then gets no issuer.
func (s *Service) checkAdmits(ctx context.Context) error {
	s.env.Authority.Refresh(ctx) // validate against the newest document
	if err := s.env.Rotation.CheckSignsIssuers(ctx, true); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}

// signerProblems reports a parent whose clusters cannot renew their issuers, now or with its next intermediate. The
// rotation reports a compromised one.
func (s *Service) signerProblems(now time.Time) []health.Finding {
	doc := s.env.Authority.Document()
	td := s.env.Domain
	state := doc.Of(td)
	root, err := doc.Active(td, document.KindRoot)
	if err != nil || root.HasKey() {
		return nil
	}
	counts := slices.ContainsFunc(state.Downstream, func(x document.DownstreamServer) bool { return x.Counts(now) })
	active := state.IssuerUnder(root.ID)
	hasClusters := counts || state.NeedsIntermediate(now)
	compromised := active != nil && active.Tainted != nil
	if !hasClusters || compromised {
		return nil
	}
	if _, err := doc.ClusterSigner(td, root); err != nil {
		return health.List("downstream.intermediate", health.CriticalIf(counts), "this CA",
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
