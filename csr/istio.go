package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	istio "istio.io/api/security/v1alpha1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/sync/hub"
)

const apiIstio = hub.Istio

// istioAPI serves istio.v1.auth.IstioCertificateService, which Istio's agents and ztunnel call.
type istioAPI struct {
	issue    issueFunc
	outcomes *outcomeLog
}

func (s *istioAPI) desc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: istio.IstioCertificateService_ServiceDesc.ServiceName,
		Metadata:    istio.IstioCertificateService_ServiceDesc.Metadata,
		HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{method("CreateCertificate", s.createCertificate)},
	}
}

// createCertificate signs one CSR. The steps, and the codes where they fail:
//  1. authenticate: Unauthenticated "request authenticate failure".
//  2. lifetime and PEM: InvalidArgument.
//  3. admission control: ResourceExhausted with RetryInfo.
//  4. metadata ImpersonatedIdentity, if given: Unauthenticated "request impersonation authentication failure".
//  5. CSR: InvalidArgument; names that are not the identity's: PermissionDenied.
//
// Without an issuer, or if the audit log cannot be written, it is Unavailable (Istio's own CA says Internal here).
//
// The answer's chain has an element for the leaf, one for each intermediate, and a last one with all roots.
func (s *istioAPI) createCertificate(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
	start := time.Now()
	call := &istioCall{read: read}
	b, r, err := s.issue.one(ctx, call)
	if err != nil {
		return nil, err
	}
	s.outcomes.count(apiIstio, b.caller, r.denial, start)
	if r.denial != nil {
		asked := impersonated(&call.request)
		s.outcomes.denied(b.caller, asked, r.denial)
		return nil, istioError(b.caller, asked, r.denial)
	}
	return &istio.IstioCertificateResponse{CertChain: r.order.by.Istio(r.signed.Certificate.DER)}, nil
}

// istioCall is a call of CreateCertificate.
type istioCall struct {
	read    func(proto.Message) error
	request istio.IstioCertificateRequest
}

func (*istioCall) authenticate(ctx context.Context, a *authenticator) (caller, *Denial) {
	return a.authenticateUnrevoked(ctx)
}

// requests reads the call's message, which has a single request.
func (call *istioCall) requests(c caller) ([]certRequest, error) {
	r := &call.request
	if err := call.read(r); err != nil {
		return nil, err
	}
	ttl, err := ca.Seconds(r.GetValidityDuration())
	if err != nil {
		return nil, &Denial{Code: codes.InvalidArgument, Reason: ReasonLifetime, Detail: err.Error()}
	}
	der, d := decodePEM(r.GetCsr())
	if d != nil {
		return nil, d
	}
	return []certRequest{{csr: der, identity: impersonated(r), lifetime: ttl, api: apiIstio, expiry: c.svidExpiry}}, nil
}

// impersonated returns the requested identity, or "" for the caller's own. A value that is not a string yields an
// invalid identity, because falling back to the caller's own would issue one that was not requested.
func impersonated(r *istio.IstioCertificateRequest) string {
	switch v := r.GetMetadata().GetFields()["ImpersonatedIdentity"].GetKind().(type) {
	case nil:
		return ""
	case *structpb.Value_StringValue:
		return v.StringValue
	}
	return "(a value that is not a string)"
}

// istioError returns the messages that Istio's clients expect. The reason is in the status details.
func istioError(c caller, asked string, d *Denial) error {
	denied := d.Code == codes.Unauthenticated || d.Code == codes.PermissionDenied
	namesIdentity := d.Reason == ReasonCSRNames || d.Reason == ReasonDomain // the message says which to request
	switch {
	case d.Code == codes.Unauthenticated && c.ID.IsZero():
		return d.status("request authenticate failure")
	case asked != "" && denied && !namesIdentity:
		as := *d
		as.Code = codes.Unauthenticated
		return as.status("request impersonation authentication failure")
	}
	return d.status("CSR signing error (" + d.message(c) + ")")
}
