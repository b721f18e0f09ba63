package meshclient

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sync/client"
)

// Mesh receives the mesh's destinations, to which it subscribes by topic. An interest is a message that changes the
// subscribed topics. The client sends every interest that Mesh returns, unless the stream closes.
type Mesh interface {
	// Wanted returns a channel that is closed once the agent needs the destinations.
	Wanted() <-chan struct{}
	// Take receives changes in order. Those of a new stream begin with a restart, or answer an interest.
	Take([]*chanceryv1.MeshChange)
	// FirstInterest starts the subscription of a stream.
	FirstInterest() *chanceryv1.MeshInterest
	// NextInterest returns the interest that is due, or nil. It is called after each update, at least every 10 s, and
	// when the channel, which may be nil, is closed.
	NextInterest() (*chanceryv1.MeshInterest, <-chan struct{})
}

// MeshResource returns the Sync resource that subscribes to the destinations, once the agent needs them.
func MeshResource(table Mesh) client.Resource { return meshResource{table: table} }

type meshResource struct {
	client.ResourceDefaults
	table Mesh
}

// Subscribe asks for the mesh once it is wanted. Only the first such request of a stream has the first interest; m is
// reused between requests, so m.Mesh shows whether that was sent.
func (r meshResource) Subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	select {
	case <-r.table.Wanted():
		if !m.Mesh {
			m.MeshInterest = r.table.FirstInterest()
		}
		m.Mesh = true
		return nil
	default:
		return r.table.Wanted()
	}
}

func (r meshResource) Receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetMesh()) }

// Sent clears the first interest.
func (meshResource) Sent(m *chanceryv1.SyncRequest) { m.MeshInterest = nil }

// Amendment returns a change of the topics. It has a request of its own, because a connection waits for it, while
// reports are large and paced.
func (r meshResource) Amendment(last *chanceryv1.SyncRequest) (*chanceryv1.SyncRequest, <-chan struct{}) {
	if !last.GetMesh() {
		return nil, nil
	}
	interest, changed := r.table.NextInterest()
	if interest == nil {
		return nil, changed
	}
	return &chanceryv1.SyncRequest{MeshInterest: interest}, changed
}
