package siblings

import (
	"bytes"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Service serves this CA's own CRLs to its siblings.
type Service struct {
	response atomic.Pointer[chanceryv1.GetCRLsResponse]
}

// Publish replaces what is served.
func (s *Service) Publish(own Lists) {
	s.response.Store(&chanceryv1.GetCRLsResponse{Digest: own.digest(), Crls: own.CRLs, Issuers: own.Issuers})
}

// Desc describes chancery.v1.Siblings.
func (s *Service) Desc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: chanceryv1.Siblings_ServiceDesc.ServiceName, Metadata: chanceryv1.Siblings_ServiceDesc.Metadata,
		HandlerType: (*any)(nil),
		Streams:     []grpc.StreamDesc{{StreamName: "GetCRLs", ServerStreams: true, Handler: s.getCRLs}},
	}
}

func (s *Service) getCRLs(_ any, stream grpc.ServerStream) error {
	var req chanceryv1.GetCRLsRequest
	if err := stream.RecvMsg(&req); err != nil {
		return err
	}
	resp := s.response.Load()
	switch {
	case resp == nil:
		return status.Error(codes.Unavailable, "the CRLs are not signed yet")
	case bytes.Equal(req.GetKnownDigest(), resp.GetDigest()):
		resp = &chanceryv1.GetCRLsResponse{Digest: resp.GetDigest()}
	}
	return stream.SendMsg(resp)
}
