package csr

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/trust"
)

const (
	apiEnroll         = "enroll"
	enrollmentService = "chancery.v1.Enrollment"
	// maxEnrollMessage has room for the largest proof. It is read before authentication.
	maxEnrollMessage = 512 << 10
	// enrollTimeout bounds an Enroll call, so that an unauthenticated caller cannot keep one open.
	enrollTimeout = 15 * time.Second
)

// EnrollCall is a call of Enroll, whose credential is in the request.
type EnrollCall struct {
	Read func(proto.Message) error // reads the request

	caller caller
}

// Verified names the machine that the call's credential is for. Later denials are audited with that name, and their
// detail is sent to the caller.
func (e *EnrollCall) Verified(name string, id trust.ID, credential string) {
	e.caller.ID = id
	e.caller.Node = name
	e.caller.CredentialID = credential
}

// Requester describes the caller for the audit log.
func (e *EnrollCall) Requester() audit.Requester { return e.caller.requester() }

// EnrollmentService returns the chancery.v1.Enrollment service for NewServer. Its calls are counted and their denials
// audited like certificate requests.
func (s *Service) EnrollmentService(
	handle func(context.Context, *EnrollCall) (proto.Message, *Denial),
) *grpc.ServiceDesc {
	enroll := func(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
		start := time.Now()
		call := &EnrollCall{
			Read:   read,
			caller: caller{remote: remoteOf(ctx), Caller: Caller{Method: MethodEnroll, Cluster: MachineCluster}},
		}
		resp, d := handle(ctx, call)
		return resp, s.outcomes.finish(apiEnroll, call.caller, call.caller.ID.String(), d, start)
	}
	return &grpc.ServiceDesc{
		ServiceName: enrollmentService, Metadata: "chancery_machines.proto", HandlerType: (*any)(nil),
		Streams: []grpc.StreamDesc{method("Enroll", enroll)},
	}
}
