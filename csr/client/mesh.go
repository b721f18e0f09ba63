package client

import "github.com/chancery-project/chancery/api/chanceryv1"

// Mesh receives the mesh's destinations.
type Mesh interface {
	// Wanted returns a channel that is closed once they are needed.
	Wanted() <-chan struct{}
	// Take receives changes in order. Those of a new stream begin with a restart, or answer a SelectiveMesh.
	Take([]*chanceryv1.MeshChange)
}

// SelectiveMesh is a Mesh that subscribes by topic. Each interest that it returns is sent, unless the stream closes.
type SelectiveMesh interface {
	Mesh
	// FirstInterest starts the subscription of a stream.
	FirstInterest() *chanceryv1.MeshInterest
	// NextInterest returns the interest that is due, or nil. It is called after each update, at least every 10 s, and
	// when the channel, which may be nil, is closed.
	NextInterest() (*chanceryv1.MeshInterest, <-chan struct{})
}

// meshResource is the resource type for the mesh's destinations. It subscribes once the agent needs them.
type meshResource struct {
	resourceDefaults
	table Mesh
}

func (r meshResource) subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	select {
	case <-r.table.Wanted():
		if table, ok := r.table.(SelectiveMesh); ok && !m.Mesh {
			m.MeshInterest = table.FirstInterest()
		}
		m.Mesh = true
		m.MeshPods = true
		return nil
	default:
		return r.table.Wanted()
	}
}

func (r meshResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetMesh()) }

// sendInterest sends a change of the mesh's topics. It has a request of its own, because a connection waits for it,
// while reports are large and paced.
func (w *syncStream) sendInterest() (changed <-chan struct{}, err error) {
	table, ok := w.Client.config.Mesh.(SelectiveMesh)
	if !ok || !w.sent.GetMesh() {
		return nil, nil
	}
	interest, changed := table.NextInterest()
	if interest != nil {
		err = w.stream.Send(&chanceryv1.SyncRequest{MeshInterest: interest})
	}
	return changed, err
}
