package server

import (
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/server/fleet"
)

// observers passes the outcomes of requests and of handshakes to the components that report them.
type observers struct {
	csr.Observer
	csr.HandshakeObserver
}

// openObservers follows the distributor, which has the agents.
func (s *Server) openObservers(clusters map[string]csr.ClusterConfig) csr.Observer {
	s.fleet = fleet.New(fleet.Config{
		Agents: s.distributor.Agents().Agents, Clusters: clusters, Revocations: s.distributor.Revoked,
		Domain: s.authority.Present, DefaultTTL: s.settings.profile.DefaultTTL(),
		Sampled: s.distributor.Agents().AgentsWithoutSVIDs,
	})
	return observers{s.openInspection(clusters), s.fleet}
}
