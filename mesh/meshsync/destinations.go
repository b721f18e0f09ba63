package meshsync

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshtable"
	"github.com/chancery-project/chancery/sync/hub"
)

// destinations chooses the table of destinations for each stream, and leaves the rest to package meshtable. The zero
// value sends nothing.
type destinations struct {
	all     *meshtable.Table                                    // for all agents, unless tableOf is set
	tableOf func(cluster string, machine bool) *meshtable.Table // a cluster's own table; optional
	server  meshtable.Server
}

// open subscribes a stream to the table that its agent may read. policies holds the policies of the same stream.
func (t *destinations) open(p hub.Peer, policies *PolicyStream) *meshtable.Stream {
	a := meshtable.Agent{QuotaKey: p.QuotaKey, Cluster: p.Origin.Cluster, Node: p.Origin.Node, Wake: p.Wake}
	if p.Machine != nil || p.Origin.Machine != "" {
		// A machine is in no cluster and on no node. It reads the mesh only while one of its workloads is a member.
		a.Cluster = ""
		a.Node = ""
		a.Admitted = policies.inMesh
	}
	switch {
	case t.tableOf == nil:
		return t.server.Open(a, t.all)
	case p.Machine == nil:
		return t.server.Open(a, t.tableOf(p.Origin.Cluster, false))
	}
	// A machine gets the table of the cluster that has its WorkloadEntry, which is known once it is admitted.
	find := func() *meshtable.Table { return t.tableOf(*policies.machine.cluster.Load(), true) }
	return t.server.OpenLater(a, find)
}

// checkInterest validates the interest of a request: its changes to the topics that the agent subscribes to.
func checkInterest(m *chanceryv1.SyncRequest) error {
	in := interestOf(m)
	if in == nil {
		return nil
	}
	if err := in.Check(); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return nil
}

// requestOf returns what a request says about destinations.
func requestOf(m *chanceryv1.SyncRequest) meshtable.Request {
	return meshtable.Request{Mesh: m.GetMesh(), Interest: interestOf(m)}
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

// surcharge returns how many further messages an interest counts as. Its topics are applied under a lock that all
// streams share, so a stream may send the largest one only about once a second.
func surcharge(in *chanceryv1.MeshInterest) int {
	return min(hub.AmendmentBurst, (len(in.GetAdd())+len(in.GetRemove()))*hub.AmendmentBurst/mesh.MaxTopics)
}
