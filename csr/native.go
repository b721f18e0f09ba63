package csr

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
)

const (
	apiNative = hub.Native
	maxBatch  = 100 // requests in one call of Issue
)

// nativeAPI serves chancery.v1.Issuance, which Chancery's agents call.
type nativeAPI struct {
	issue       issueFunc
	sync        *syncAPI
	router      *router
	outcomes    *outcomeLog
	distributor Distributor
	bundles     *Bundles // nil if the server signs no bundles
}

// desc replaces the generated description, whose handlers would read a request before its caller is authenticated.
func (s *nativeAPI) desc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: chanceryv1.Issuance_ServiceDesc.ServiceName, Metadata: chanceryv1.Issuance_ServiceDesc.Metadata,
		HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{
			method("Issue", s.issueBatch),
			{StreamName: "Sync", ServerStreams: true, ClientStreams: true, Handler: s.sync.serve},
			{StreamName: "GetBundle", ServerStreams: true, Handler: s.getBundle},
		},
	}
}

var errNoBundleKey = errors.New("this server does not sign bundles")

// getBundle needs no authentication, and works even when nothing can be issued: an agent that missed a root rotation
// cannot verify the server, presents no credentials, and relies on the bundle's signature. The request is not read, and
// methodLimits bounds the calls.
func (s *nativeAPI) getBundle(_ any, g grpc.ServerStream) error {
	var m *chanceryv1.SignedBundle
	err := errNoBundleKey
	if s.bundles != nil {
		m, err = s.bundles.Newest()
	}
	if err != nil {
		d := notReady(err)
		return d.status(d.message(caller{}))
	}
	return g.SendMsg(m)
}

// nativeCall is a call of Issue.
type nativeCall struct {
	read    func(proto.Message) error
	request chanceryv1.IssueRequest
	decoded time.Time // the start of the latency that is measured for each request
}

func (*nativeCall) authenticate(ctx context.Context, a *authenticator) (caller, *Denial) {
	return a.authenticateUnrevoked(ctx)
}

func (call *nativeCall) requests(c caller) ([]certRequest, error) {
	r := &call.request
	if err := call.read(r); err != nil {
		return nil, err
	}
	if n := len(r.GetRequests()); n < 1 || n > maxBatch {
		return nil, badCSR("the batch has %d requests; send 1 to %d", n, maxBatch)
	}
	if n := len(r.GetAgent()); n != 0 && n != evidence.AgentID {
		return nil, badCSR("agent ID is %d bytes long; expected %d, or none", n, evidence.AgentID)
	}
	all := make([]certRequest, len(r.GetRequests()))
	for i, one := range r.GetRequests() {
		all[i] = certRequest{
			csr: one.GetCsr(), identity: one.GetSpiffeId(), api: apiNative, agent: r.GetAgent(), pod: one.GetPodUid(),
			registration: one.GetRegistration(), keyTypes: one.GetKeyTypes(), trial: one.GetTrial(),
			replaces: one.GetReplacesIssuer(), expiry: c.svidExpiry,
		}
		if t := one.GetReplacesUntil(); t != nil { // the connection may present an older SVID, or none
			all[i].expiry = t.AsTime()
		}
		all[i].lifetime, all[i].invalid = lifetimeOf(one.GetLifetime())
	}
	call.decoded = time.Now()
	return all, nil
}

// issueBatch signs a batch. Only an invalid caller or batch size fails the whole call; each request has its own result.
func (s *nativeAPI) issueBatch(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
	if err := s.router.redirect(ctx); err != nil {
		return nil, err
	}
	start := time.Now()
	call := &nativeCall{read: read}
	b, results, err := s.issue(ctx, call)
	if d, denied := err.(*Denial); denied {
		return nil, s.outcomes.finish(apiNative, b.caller, "", d, start)
	} else if err != nil {
		return nil, err
	}
	shared := b.issuers.Chains()
	resp := &chanceryv1.IssueResponse{Bundle: shared.Bundle(), Checkpoints: s.distributor.Checkpoints()}
	if s.bundles != nil {
		resp.SignedBundle, _ = s.bundles.Signed(shared.Issuer().Bundle()) // from the same snapshot; a failure is logged
	}
	for _, r := range results {
		resp.Results = append(resp.Results, b.encode(&r))
		// These two answers are normal steps of the protocol, so they are neither counted nor logged.
		if r.awaitsKey() || outcome(r.denial) == reasonNoTrial {
			continue
		}
		s.outcomes.count(apiNative, b.caller, r.denial, call.decoded)
		if r.denial != nil {
			c := b.caller
			c.forPod = r.request.pod
			s.outcomes.denied(c, r.request.identity, r.denial)
		}
	}
	return resp, nil
}

// encode returns the wire form of one request's result.
func (b *batch) encode(x *result) *chanceryv1.Result {
	if d := x.denial; d != nil {
		refusal := &chanceryv1.Refusal{
			Code: uint32(d.Code), Reason: d.Reason, Message: d.message(b.caller), KeyType: d.keyType,
		}
		// A re-issue gets no retry hint. With one, the agent would keep a compromised SVID for another minute.
		if d.RetryAfter > 0 && b.reissue == nil {
			refusal.RetryAfter = durationpb.New(d.RetryAfter)
		}
		return &chanceryv1.Result{Outcome: &chanceryv1.Result_Refusal{Refusal: refusal}}
	}
	return &chanceryv1.Result{Outcome: &chanceryv1.Result_Certificate{Certificate: &chanceryv1.Certificate{
		SpiffeId: x.order.id.String(), Chain: x.order.by.Native(x.signed.Certificate.DER),
		NotAfter: timestamppb.New(x.signed.Certificate.NotAfter), Trial: x.request.trial,
	}}}
}

// lifetimeOf returns the requested lifetime. A value that overflows time.Duration is an error.
func lifetimeOf(l *durationpb.Duration) (time.Duration, *Denial) {
	if l == nil {
		return 0, nil
	}
	_, err := ca.Seconds(l.GetSeconds())
	if err == nil {
		err = l.CheckValid()
	}
	if err != nil {
		return 0, &Denial{Code: codes.InvalidArgument, Reason: ReasonLifetime, Detail: err.Error()}
	}
	return l.AsDuration(), nil
}
