package server

import (
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
	"github.com/chancery-project/chancery/sync/hub"
)

// observers passes the outcomes of requests and of handshakes to the components that report them.
type observers struct {
	csr.Observer
	csr.HandshakeObserver
}

// openAgentHealth creates the check of workloads, and the service that surveys the agents for `chancery status`.
func openAgentHealth(
	s *replicaState, d *distribute.Distributor, clusters map[string]csr.ClusterConfig, machines *machine.Registry,
	refusals *inspection.Refusals,
) (*agenthealth.Workloads, *agenthealth.Service) {
	pods := map[string]agenthealth.PodIndex{}
	for name, c := range clusters {
		if cluster, ok := c.Cluster.(*podauth.Cluster); ok {
			pods[name] = cluster.Inspector
		}
	}
	workloads := agenthealth.NewWorkloads(agenthealth.WorkloadsConfig{
		Ledger: d.Consumers(), Clusters: pods, Document: s.authority.Document, Domain: s.domain,
		Profile: s.settings.profile, ExpectsMachine: machines.Expected, Refusals: refusals,
		Revoked: func(id string) bool { return d.Revoked().Identity(id) },
	})
	return workloads, agenthealth.New(agenthealth.Config{
		Workloads: workloads, Agents: d.Agents(), Clusters: clusters, Revocations: d, Records: d.Monitor,
		Authority: s.authority, Domain: s.domain, Profile: s.settings.profile, Machines: machines,
		SeenFile: s.settings.Storage.store.Beside("agents-seen"),
	})
}

// unsupportedAgents reports the agents that keep serving without updates, because Sync refuses them.
func unsupportedAgents(agents *hub.Hub) []health.Finding {
	return health.List("agent.unsupported", health.Critical, "some agents",
		"are refused, because they are older than "+syncwire.OldestRelease+", and get no new roots, CRLs or policies",
		agents.Refusals.Names()...)
}
