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

// nativeService describes chancery.v1.Issuance, which Chancery's agents call. It replaces the generated description,
// whose handlers would read a request before its caller is authenticated.
func (s *Service) nativeService() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: chanceryv1.Issuance_ServiceDesc.ServiceName, Metadata: chanceryv1.Issuance_ServiceDesc.Metadata,
		HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{
			method("Issue", s.issueBatch),
			{StreamName: "Sync", ServerStreams: true, ClientStreams: true, Handler: s.sync},
			{StreamName: "GetBundle", ServerStreams: true, Handler: s.getBundle},
		},
	}
}

// retrySync is the retry hint for an agent when there are too many streams.
const retrySync = 30 * time.Second

// sync serves one agent's stream, even if its identity is revoked. It reads nothing from an unauthenticated caller.
func (s *Service) sync(_ any, g grpc.ServerStream) error {
	call, err := s.openSync(g)
	if err != nil {
		return err
	}
	defer call.release()
	if err = s.agents.Serve(&call.agent, call.stream); errors.Is(err, hub.ErrBusy) {
		return call.refuseBusy(err)
	}
	return err
}

// syncCall is an authenticated call of Sync.
type syncCall struct {
	agent      hub.Caller
	stream     grpc.ServerStream
	release    func()            // must be called when the stream ends
	refuseBusy func(error) error // logs that there are too many streams, and returns the error for the agent
}

// openSync authenticates a call of Sync, and describes its caller to the hub. It is a separate function because its
// stack frame is large, and must not stay on the stack of each idle stream; see hub.Hub.Serve.
func (s *Service) openSync(g grpc.ServerStream) (*syncCall, error) {
	if err := s.redirect(g.Context()); err != nil {
		return nil, err
	}
	start := time.Now()
	c, d := s.authenticateApart(g.Context())
	if d != nil {
		return nil, s.finish(apiNative, c, "", d, start)
	}
	access := &syncAccess{s, c}
	call := &syncCall{
		agent: hub.Caller{
			ID: c.ID.String(), Remote: c.remote, Location: c.location(), Pod: string(c.attestation.PodHash), Expiry: c.Expiry,
			MaxAge: s.streamAge(c), Machine: s.machineOf(c), Access: access, PodNames: s.podNamesOf(c),
			Origin: s.origin(c, s.isNodeAgent(c)),
			Node:   &callerNode{s.clusters[c.Cluster].Cluster, c.Caller},
		},
		refuseBusy: func(err error) error {
			return s.finish(apiNative, access.caller, "", busy(retrySync, err.Error()), start)
		},
	}
	call.stream, call.release = s.untilCutOff(c, g)
	return call, nil
}

// getBundle needs no authentication, and works even when nothing can be issued: an agent that missed a root rotation
// cannot verify the server, presents no credentials, and relies on the bundle's signature. The request is not read, and
// methodLimits bounds the calls.
func (s *Service) getBundle(_ any, g grpc.ServerStream) error {
	m, err := s.bundles.Newest()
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

func (*nativeCall) authenticate(ctx context.Context, s *Service) (caller, *Denial) {
	return s.authenticateUnrevoked(ctx)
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
func (s *Service) issueBatch(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
	if err := s.redirect(ctx); err != nil {
		return nil, err
	}
	start := time.Now()
	call := &nativeCall{read: read}
	b, results, err := s.issue(ctx, call)
	if d, denied := err.(*Denial); denied {
		return nil, s.finish(apiNative, b.caller, "", d, start)
	} else if err != nil {
		return nil, err
	}
	shared := b.issuers.Chains()
	resp := &chanceryv1.IssueResponse{Bundle: shared.Bundle(), Checkpoints: s.distributor.Checkpoints()}
	resp.SignedBundle, _ = s.bundles.Signed(shared.Issuer().Bundle()) // from the same snapshot; a failure is logged
	for _, r := range results {
		resp.Results = append(resp.Results, b.encode(&r))
		// These two answers are normal steps of the protocol, so they are neither counted nor logged.
		if r.awaitsKey() || outcome(r.denial) == reasonNoTrial {
			continue
		}
		s.metrics.observe(apiNative, b.caller.Method, outcome(r.denial), time.Since(call.decoded))
		if r.denial != nil {
			c := b.caller
			c.forPod = r.request.pod
			s.denied(c, r.request.identity, r.denial)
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
		SpiffeId: x.order.id.String(), Chain: x.order.by.Native(x.cert.DER), NotAfter: timestamppb.New(x.cert.NotAfter),
		Trial: x.request.trial,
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

// message returns the text for the caller. Only an authenticated caller gets the detail, and never that of a server
// error, which can name files and the API server's address.
func (d *Denial) message(c caller) string {
	switch {
	case d.Code == codes.Internal:
		return "internal error; see the server's log"
	case d.Code == codes.Unavailable:
		return "temporarily unavailable: " + d.Reason + "; see the server's log"
	case c.ID.IsZero():
		return "the caller could not be authenticated: " + d.Reason
	}
	return d.Detail
}
