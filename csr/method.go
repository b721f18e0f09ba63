package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/ca/audit"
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
		var c caller
		issuers, d := s.issuers.enter()
		if d == nil {
			defer issuers.Leave()
			c, d = s.authenticator.authenticateUnrevoked(ctx)
		}
		admitted := false
		defer func() {
			if admitted {
				s.admitter.release()
			}
		}()
		readAndAdmit := func(m proto.Message) *Denial {
			if err := read(m); err != nil {
				return denied(codes.InvalidArgument, ReasonCSR, "cannot parse the request: %v", err)
			}
			d := s.admitter.admit(ctx, c)
			admitted = d == nil
			return d
		}
		var resp proto.Message
		if d == nil {
			resp, d = handle(ctx, Call{c.Caller, c.requester(), readAndAdmit})
		}
		return resp, s.outcomes.finish(api, c, "", d, start)
	})
}

// NodeStream describes an additional API with one bidirectional stream, which only node agents may open. They
// authenticate as for a certificate. The handler's context ends when the credential expires, the identity is revoked,
// the replica is cut off from the API server, or the server stops; its cause is the error to return. Call NodeStream
// before NewServer, and pass the result to that.
func (s *Service) NodeStream(
	api, service, name string, handle func(context.Context, Caller, grpc.ServerStream) error,
) *grpc.ServiceDesc {
	return s.streams.describe(api, service, name, s.streams.checkNodeAgent, handle)
}
