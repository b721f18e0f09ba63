package server

import (
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
)

// observers passes the outcomes of requests and of handshakes to the components that report them.
type observers struct {
	csr.Observer
	csr.HandshakeObserver
}

// openAgentHealth creates the service that surveys the agents for `chancery status`. It also sets s.workloads.
func (s *Server) openAgentHealth(d *distribute.Distributor,
	clusters map[string]csr.ClusterConfig) *agenthealth.Service {
	pods := map[string]agenthealth.PodIndex{}
	for name, c := range clusters {
		if index, ok := c.Cluster.(agenthealth.PodIndex); ok {
			pods[name] = index
		}
		if cluster, ok := c.Cluster.(*podauth.Cluster); ok && s.settings.Mesh != nil && s.settings.Mesh.Injection != nil {
			cluster.Inspector.WatchInjection()
		}
	}
	s.workloads = agenthealth.NewWorkloads(agenthealth.WorkloadsConfig{
		Ledger: d.Consumers(), Clusters: pods, Document: s.authority.Document, Domain: s.settings.domain,
		Profile: s.settings.profile, ExpectsMachine: s.machines.Expected, Refusals: &s.refusals,
		Revoked: func(id string) bool { return d.Revoked().Identity(id) },
	})
	return agenthealth.New(agenthealth.Config{
		Workloads: s.workloads, Agents: d.Agents(), Clusters: clusters, Revocations: d, Records: d,
		Authority: s.authority, Domain: s.settings.domain, Profile: s.settings.profile, Machines: s.machines,
		SeenFile: s.settings.stateStore.Beside("agents-seen"),
	})
}

// programProblems returns the findings about the programs that agents serve.
func (s *Server) programProblems() []health.Finding {
	return s.distributor.Monitor.ProgramProblems(s.rotation.Planner.Readers.RootsOverdue())
}

// unsupportedAgents reports the agents that keep serving without updates, because Sync refuses them.
func (s *Server) unsupportedAgents() []health.Finding {
	return health.List("agent.unsupported", health.Critical, "some agents",
		"are refused, because they are older than "+syncwire.OldestRelease+", and get no new roots, CRLs or policies",
		s.distributor.Agents().Refusals.Names()...)
}
