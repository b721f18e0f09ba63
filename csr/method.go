package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// method describes a unary call whose handler decides when to read the request. gRPC reads the request before it calls
// its own unary handlers, so anyone could make the server buffer 2 MiB per call. This handler authenticates the caller
// first and reads nothing from an unauthenticated one. The wire protocol is the same.
func method(
	name string, handle func(ctx context.Context, read func(proto.Message) error) (proto.Message, error),
) grpc.StreamDesc {
	return grpc.StreamDesc{
		StreamName:    name,
		ServerStreams: true, // so that gRPC checks that exactly one request comes
		Handler: func(_ any, stream grpc.ServerStream) error {
			resp, err := handle(stream.Context(), func(m proto.Message) error { return stream.RecvMsg(m) })
			if err != nil {
				return err
			}
			return stream.SendMsg(resp)
		},
	}
}

// enterAndAuthenticate calls enter, and then authenticates the caller. The snapshot must be released with Leave, even
// after a denial.
func (s *Service) enterAndAuthenticate(ctx context.Context) (*IssuerCall, caller, *Denial) {
	r, d := s.enter()
	if d != nil {
		return nil, caller{}, d
	}
	c, d := s.authenticateUnrevoked(ctx)
	return r, c, d
}

// enter takes the one snapshot of the issuers that supplies a call's leaf, chain and bundle. The call counts as in
// progress, and rotations wait for it, until the snapshot is released with Leave.
func (s *Service) enter() (*IssuerCall, *Denial) {
	var err error
	r := evidence.Enter(s.ledger, func() (*IssuerCall, *evidence.Calls) {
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

// authenticateUnrevoked authenticates the caller and denies revoked identities. It also passes the call's high-water
// mark to the hub; see mark.go.
func (s *Service) authenticateUnrevoked(ctx context.Context) (caller, *Denial) {
	c, d := s.authenticate(ctx)
	s.agents.ObserveHighWaterMark(ctx, markOf(ctx), func() bool { return d == nil })
	if d == nil && s.distributor.Revoked().Identity(c.ID.String()) {
		d = revoked(c.ID)
	}
	return c, d
}

// Call is an authenticated call of an additional API.
type Call struct {
	Caller
	Requester audit.Requester
	// Read reads the request, and then waits for admission, so that a slow sender holds no slot. Call it once.
	Read func(proto.Message) *Denial
}

// Method describes a unary call of an additional API. Its callers are authenticated, admitted, counted and logged like
// those that request certificates.
func (s *Service) Method(
	api, name string, handle func(context.Context, Call) (proto.Message, *Denial),
) grpc.StreamDesc {
	return method(name, func(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
		start := time.Now()
		r, c, d := s.enterAndAuthenticate(ctx)
		defer r.Leave()
		admitted := false
		defer func() {
			if admitted {
				s.admission.Release()
			}
		}()
		readAndAdmit := func(m proto.Message) *Denial {
			if err := read(m); err != nil {
				return denied(codes.InvalidArgument, ReasonCSR, "cannot parse the request: %v", err)
			}
			d := s.admit(ctx, c)
			admitted = d == nil
			return d
		}
		var resp proto.Message
		if d == nil {
			resp, d = handle(ctx, Call{c.Caller, c.requester(), readAndAdmit})
		}
		return resp, s.finish(api, c, "", d, start)
	})
}
