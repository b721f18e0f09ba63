package siblings

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// Service serves this CA's own CRLs and its report to its siblings.
type Service struct {
	Report func() Report // set before the first call; nil to send none
	Bundle func() (*trust.Bundle, error)

	response atomic.Pointer[chanceryv1.GetCRLsResponse]

	mu             sync.Mutex // guards the fields below
	made           time.Time
	full, redacted []byte
}

// report returns the encoded report. Anyone can call, so it is computed at a limited rate.
func (s *Service) report(withNames bool) []byte {
	if s.Report == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.made) >= pollInterval/2 {
		r := s.Report()
		s.full = r.encode()
		s.redacted = r.redacted().encode()
		s.made = time.Now()
	}
	if withNames {
		return s.full
	}
	return s.redacted
}

// fromServer reports whether the caller has presented a server's certificate under this CA's roots.
func (s *Service) fromServer(ctx context.Context) bool {
	p, ok := peer.FromContext(ctx)
	b, err := s.Bundle()
	if !ok || err != nil {
		return false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	return ok && client.VerifyAnyServer(info.State.PeerCertificates, b.All()) == nil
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
	all := s.response.Load()
	if all == nil {
		return status.Error(codes.Unavailable, "the CRLs are not signed yet")
	}
	resp := &chanceryv1.GetCRLsResponse{
		Digest: all.GetDigest(), Report: s.report(s.fromServer(stream.Context())), Protocol: syncwire.Protocol,
	}
	if !bytes.Equal(req.GetKnownDigest(), all.GetDigest()) {
		resp.Crls = all.GetCrls()
		resp.Issuers = all.GetIssuers()
	}
	return stream.SendMsg(resp)
}
