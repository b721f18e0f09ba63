package server

import (
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/server/admin/inspection"
)

// openInspection follows the distributor, which has the agents.
func (s *Server) openInspection(clusters map[string]csr.ClusterConfig) *inspection.Service {
	s.inspection = inspection.New(inspection.Config{
		Replica: s.settings.stateStore.Replica(), Domain: s.settings.domain, Document: s.authority.Document,
		Rows:    s.rows,
		Issuers: s.authority.Issuers, Ready: s.ready, Revocations: s.distributor.Revoked, Profile: s.settings.profile,
		Agents: s.distributor.Agents(), Clusters: clusters,
	})
	return s.inspection
}
