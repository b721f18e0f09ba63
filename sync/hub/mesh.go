package hub

import (
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshtable"
)

// Rate limit, per second, for the requests that change only an agent's interest: the mesh topics that it subscribes to.
// It is higher than for other requests, because a proxy's first connection waits for the answer.
const (
	interestRate  = 50
	interestBurst = 50
)

// meshType is the resource type for the mesh's destinations. It chooses the table of each stream, and leaves the rest
// to package meshtable.
type meshType struct {
	all     *meshtable.Table                                    // for all agents, unless tableOf is set
	tableOf func(cluster string, machine bool) *meshtable.Table // a cluster's own table; optional
	server  meshtable.Server
}

func (*meshType) check(m *chanceryv1.SyncRequest) error {
	if err := interestOf(m).Check(); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return nil
}

// open subscribes a stream to the table that its agent may read.
func (t *meshType) open(s *stream, wake func()) subscriber {
	a := meshtable.Agent{QuotaKey: s.quotaKey, Cluster: s.origin.Cluster, Node: s.origin.Node, Wake: wake}
	if s.machine != nil || s.origin.Machine != "" {
		// A machine is in no cluster and on no node. It reads the mesh only while one of its workloads is a member.
		a.Cluster = ""
		a.Node = ""
		a.Admitted = s.policies.inMesh
	}
	switch {
	case t.tableOf == nil:
		return meshStream{t.server.Open(a, t.all)}
	case s.machine == nil:
		return meshStream{t.server.Open(a, t.tableOf(s.origin.Cluster, false))}
	}
	// A machine gets the table of the cluster that has its WorkloadEntry, which is known once it is admitted.
	find := func() *meshtable.Table { return t.tableOf(*s.policies.machine.cluster.Load(), true) }
	return meshStream{t.server.OpenLater(a, find)}
}

// meshStream adapts a meshtable.Stream to the subscriber interface.
type meshStream struct{ *meshtable.Stream }

func (s meshStream) subscribe(m *chanceryv1.SyncRequest) {
	s.Subscribe(meshtable.Request{Mesh: m.GetMesh(), Interest: interestOf(m)})
}

// interestOf returns the interest of a request, or nil.
func interestOf(m *chanceryv1.SyncRequest) *meshtable.Interest {
	in := m.GetMeshInterest()
	if in == nil {
		return nil
	}
	return &meshtable.Interest{
		Serial: in.GetSerial(), Restart: in.GetRestart(), Add: in.GetAdd(), Remove: in.GetRemove(),
		Held: in.GetHeld(), All: in.GetAll(),
	}
}

// takeInterest handles a request that has only an interest. The answer does not wait for resourceInterval.
func (h *Hub) takeInterest(s *stream, m *chanceryv1.SyncRequest) error {
	if err := h.mesh.check(m); err != nil {
		return err
	}
	for _, sub := range s.subscribers {
		if sub, ok := sub.(meshStream); ok {
			sub.subscribe(m)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s.paused = time.Time{}
	if s.pending {
		s.timer.Reset(0)
	}
	return nil
}

// surcharge returns how many further messages an interest counts as. Its topics are applied under a lock that all
// streams share, so a stream may send the largest one only about once a second.
func surcharge(in *chanceryv1.MeshInterest) int {
	return min(interestBurst, (len(in.GetAdd())+len(in.GetRemove()))*interestBurst/mesh.MaxTopics)
}
