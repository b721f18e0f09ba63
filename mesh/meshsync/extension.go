package meshsync

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/mem"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/meshtable"
	"github.com/chancery-project/chancery/sync/hub"
)

// Config configures an Extension.
type Config struct {
	// Policies supplies the policies of the workloads that agents subscribe to. If it is unset, agents are sent none.
	Policies PolicySource
	// Mesh holds the encoded destinations. If it is nil, agents are sent none.
	Mesh *meshtable.Table
	// ClusterMesh returns the table for a cluster's agents, or for the machines that its WorkloadEntries describe. It
	// may be Mesh. For a machine it may be nil, and is then requested again. Without it, all agents get Mesh.
	ClusterMesh func(cluster string, machine bool) *meshtable.Table
	Logger      *slog.Logger // nil for none
	Metrics     prometheus.Registerer
}

// Extension sends policies and destinations to the agents of one hub. It is one hub.Extension for both, because a
// machine's policy subscriptions decide which destinations it gets.
type Extension struct {
	Policies *PolicyRegistry

	destinations destinations
	closed       chan struct{}
}

// New returns an extension without streams.
func New(c Config) *Extension {
	x := &Extension{Policies: NewPolicyRegistry(c.Policies, c.Logger), closed: make(chan struct{})}
	if c.Mesh != nil {
		x.destinations = destinations{all: c.Mesh, tableOf: c.ClusterMesh, server: meshtable.Server{Done: x.closed}}
		limits.DeclareCapacity(c.Metrics, "mesh_topics", x.destinations.server.Usage)
	}
	return x
}

// Check validates the workloads and the interest of a request.
func (x *Extension) Check(m *chanceryv1.SyncRequest) error {
	if err := CheckWorkloads(m.GetWorkloads()); err != nil {
		return err
	}
	return checkInterest(m)
}

// Open returns the subscriptions of a new stream.
func (x *Extension) Open(p hub.Peer) hub.Subscription {
	policies := x.Policies.openPeer(p)
	return &subscription{policies, x.destinations.open(p, policies)}
}

// Close stops the goroutines that index the destinations.
func (x *Extension) Close() { close(x.closed) }

// subscription holds the policies and the destinations of one stream. It implements hub.Subscription.
type subscription struct {
	policies     *PolicyStream
	destinations *meshtable.Stream
}

// Subscribe applies a request.
func (s *subscription) Subscribe(m *chanceryv1.SyncRequest) {
	s.policies.applyRequest(m)
	s.destinations.Subscribe(requestOf(m))
}

// Amend applies a request that has only an interest.
func (s *subscription) Amend(m *chanceryv1.SyncRequest) (int, error) {
	if err := checkInterest(m); err != nil {
		return 0, err
	}
	s.destinations.Subscribe(requestOf(m))
	return surcharge(m.GetMeshInterest()), nil
}

// SetPods sets the pods whose policies a node agent may request.
func (s *subscription) SetPods(pods []*chanceryv1.NodePod) { s.policies.SetPods(pods) }

// Parts returns the pending policies, followed by the pending destinations.
func (s *subscription) Parts() mem.BufferSlice {
	policies := s.policies.Parts()
	if len(policies) == 0 {
		return s.destinations.Parts()
	}
	return append(policies, s.destinations.Parts()...)
}

// PartsForRevoked returns only the agent's own pending policies.
func (s *subscription) PartsForRevoked() mem.BufferSlice { return s.policies.pendingParts(true) }

// Close releases the subscriptions.
func (s *subscription) Close() {
	s.policies.Close()
	s.destinations.Close()
}

// PoliciesOf returns the server's current generation of a workload's policies, and any reason why an agent does not get
// them. The generation is 0 if the agent has not subscribed or the policies are not known yet. For a node agent,
// namespace and pod select the workload. For a machine, the workload whose subscription key sorts first is used.
func PoliciesOf(a hub.Agent, namespace, pod string) (generation uint64, problem string) {
	for _, x := range a.Subscriptions() {
		if s, ours := x.(*subscription); ours {
			return s.policies.generation(a.NodeMode, namespace, pod)
		}
	}
	return 0, ""
}
