package csr

import (
	"context"

	"google.golang.org/protobuf/proto"
	istio "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// CreateCertificate is the Istio face without gRPC around it, for the benchmark.
func (s *Service) CreateCertificate(ctx context.Context, r *istio.IstioCertificateRequest) (proto.Message, error) {
	return s.istio.createCertificate(ctx, func(m proto.Message) error { proto.Merge(m, r); return nil })
}

// Issue is our own face without gRPC around it, for the benchmark.
func (s *Service) Issue(ctx context.Context, r *chanceryv1.IssueRequest) (proto.Message, error) {
	return s.native.issueBatch(ctx, func(m proto.Message) error { proto.Merge(m, r); return nil })
}

// Idle reports whether admission has no slot in use and no waiting caller.
func (s *Service) Idle() bool {
	inFlight, queued, waiting := s.admitter.admission.State()
	return inFlight == 0 && queued == 0 && waiting == 0
}

// Waiting returns how many requests wait for a slot.
func (s *Service) Waiting() int {
	_, _, waiting := s.admitter.admission.State()
	return waiting
}

// IssueAfter is Issue for one request, which arrives only after its caller is authenticated and before has run.
func (s *Service) IssueAfter(
	ctx context.Context, r *chanceryv1.CertificateRequest, before func(),
) *chanceryv1.IssueResponse {
	response, _ := s.native.issueBatch(ctx, func(m proto.Message) error {
		before()
		proto.Merge(m, &chanceryv1.IssueRequest{Requests: []*chanceryv1.CertificateRequest{r}})
		return nil
	})
	issued, _ := response.(*chanceryv1.IssueResponse)
	return issued
}
