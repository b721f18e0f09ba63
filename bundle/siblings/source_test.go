package siblings

import (
	"context"
	"errors"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
)

// speaking is a sibling's server that answers with a protocol number.
type speaking struct {
	chanceryv1.UnimplementedSiblingsServer
	response *chanceryv1.GetCRLsResponse
}

func (s speaking) GetCRLs(context.Context, *chanceryv1.GetCRLsRequest) (*chanceryv1.GetCRLsResponse, error) {
	return s.response, nil
}

func TestOnlyASiblingThatIsTooOldIsRefused(t *testing.T) {
	w := newSiblingCAs(t)
	lists := w.east.lists(1)
	for protocol, want := range map[uint32]error{
		0: nil, syncwire.Protocol: nil, syncwire.OldestProtocol - 1: syncwire.TooOld{Role: "sibling"},
	} {
		l := must(net.Listen("tcp", "127.0.0.1:0"))
		g := grpc.NewServer()
		chanceryv1.RegisterSiblingsServer(g, speaking{response: &chanceryv1.GetCRLsResponse{
			Crls: lists.CRLs, Issuers: lists.Issuers, Report: []byte("{}"), Protocol: protocol,
		}})
		go g.Serve(l)
		s := &source{env: w.env}
		s.conn = must(grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
		_, _, err := s.fetch(t.Context(), nil)
		if heard := s.heard.Load() != nil; !errors.Is(err, want) || heard != (want == nil) {
			t.Errorf("protocol %d: got %v, and its report counts: %t", protocol, err, heard)
		}
		s.disconnect()
		g.Stop()
	}
}
