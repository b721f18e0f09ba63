package client

import (
	"context"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// resourceType connects a table to the Sync stream, for resources that the agent subscribes to. To add a type,
// implement this interface and list it in Config.resourceTypes.
//
// Federated bundles need no subscription. They come with the roots, and are applied after them, because they are
// verified with the bundle key that the same update may pin.
type resourceType interface {
	// subscribe sets the type's fields of a request, and returns a channel that is closed when they change.
	subscribe(*chanceryv1.SyncRequest) <-chan struct{}
	// receive applies the type's fields of an update. A resource that the update omits stays as it is.
	receive(*chanceryv1.SyncUpdate)
	// stale reports whether this server's data was rejected as older than another server's.
	stale() bool
	// disconnected is called when the stream closes.
	disconnected()
}

// resourceTypes lists the configured types in the order in which an update is applied.
func (c *Config) resourceTypes() (types []resourceType) {
	if c.Naming != nil {
		types = append(types, namingResource{c.Naming})
	}
	if c.Policies != nil {
		types = append(types, policyResource{c.Policies})
	}
	if c.Mesh != nil {
		types = append(types, meshResource{c.Mesh})
	}
	if c.JWT != nil {
		types = append(types, &jwtResource{table: c.JWT, anchor: c.Anchor, logger: c.Logger})
	}
	return types
}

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

type meshResource struct{ table Mesh }

func (r meshResource) subscribe(m *chanceryv1.SyncRequest) <-chan struct{} {
	select {
	case <-r.table.Wanted():
		if table, ok := r.table.(SelectiveMesh); ok && !m.Mesh {
			m.MeshInterest = table.FirstInterest()
		}
		m.Mesh, m.MeshPods = true, true
		return nil
	default:
		return r.table.Wanted()
	}
}

func (r meshResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetMesh()) }
func (meshResource) stale() bool                        { return false }
func (meshResource) disconnected()                      {}

type namingResource struct{ table *NamingTable }

func (r namingResource) subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Services, changed = r.table.Asked()
	return changed
}

func (r namingResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetNaming()) }
func (namingResource) stale() bool                        { return false }
func (namingResource) disconnected()                      {}

type policyResource struct{ table Policies }

func (r policyResource) subscribe(m *chanceryv1.SyncRequest) (changed <-chan struct{}) {
	m.Workloads, changed = r.table.Asked()
	return changed
}

func (r policyResource) receive(u *chanceryv1.SyncUpdate) { r.table.Take(u.GetPolicies()) }
func (r policyResource) stale() bool                      { return r.table.Older() }
func (r policyResource) disconnected()                    { r.table.Leave() }

// subscribe sets the subscriptions of all types in a request. It returns a channel that is closed when any of them
// changes, and a function that stops watching and closes the channel too.
func subscribe(types []resourceType, m *chanceryv1.SyncRequest) (changed <-chan struct{}, stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	for _, t := range types {
		one := t.subscribe(m)
		go func() {
			select {
			case <-one:
				cancel()
			case <-ctx.Done():
			}
		}()
	}
	return ctx.Done(), cancel
}
