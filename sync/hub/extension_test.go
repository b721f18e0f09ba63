package hub

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// echo is an extension that sends one field back for each request, and refuses requests that ask for the mesh.
type echo struct {
	peer   Peer
	closed bool
	listStream
}

func (e *echo) Check(m *chanceryv1.SyncRequest) error {
	if m.GetMesh() {
		return status.Error(codes.InvalidArgument, "not here")
	}
	return nil
}

func (e *echo) Open(p Peer) Subscription { e.peer = p; return echoStream{e} }
func (e *echo) Close()                   { e.closed = true }

type echoStream struct{ *echo }

func (s echoStream) Subscribe(m *chanceryv1.SyncRequest) { s.reply(m.GetJwtVersion()) }
func (s echoStream) SetPods([]*chanceryv1.NodePod)       {}
func (s echoStream) Close()                              {}

func (s echoStream) Amend(m *chanceryv1.SyncRequest) (int, error) {
	s.reply(m.GetMeshInterest().GetSerial())
	return 0, nil
}

func (e *echo) reply(n uint64) {
	data, _ := proto.Marshal(&chanceryv1.SyncUpdate{Journaled: n})
	e.set(data)
	e.peer.Wake()
}

func TestAnExtensionGetsRequestsAndAmendments(t *testing.T) {
	x := new(echo)
	h, dial := start(t)
	h.config.Extensions = []Extension{x}
	h.types = h.resourceTypes()
	publish(t, h, crl("1"))
	s := dial("a")
	recv(t, s)
	send(t, s, &chanceryv1.SyncRequest{JwtVersion: 1, Served: []*chanceryv1.ServedSvid{{SpiffeId: "x"}}})
	eq(t, "the answer to a request", recv(t, s).GetJournaled(), 1)
	send(t, s, &chanceryv1.SyncRequest{MeshInterest: &chanceryv1.MeshInterest{Alone: true, Serial: 2}})
	eq(t, "the answer to an amendment", recv(t, s).GetJournaled(), 2)
	agent := h.Agents()[0]
	eq(t, "SVIDs after an amendment, which is no report", len(agent.Served), 1)
	eq(t, "subscriptions", len(agent.Subscriptions()), 1)
	send(t, s, &chanceryv1.SyncRequest{Mesh: true})
	_, err := s.Recv()
	eq(t, "an invalid request", status.Code(err), codes.InvalidArgument)
	h.Close()
	eq(t, "closed with the hub", x.closed, true)
}
