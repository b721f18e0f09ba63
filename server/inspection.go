package server

import (
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
	"github.com/chancery-project/chancery/server/adminapi/operator"
)

// openInspection creates the service with which admins examine pods, machines and their certificates.
func (s *Server) openInspection(
	d *distribute.Distributor, clusters map[string]csr.ClusterConfig, ready func() error,
) *inspection.Service {
	log := operator.New(operator.Config{LogDir: s.settings.IssuanceLog, LogKey: s.logKey(), MaxTTL: s.settings.MaxTTL()})
	return inspection.New(inspection.Config{
		Replica: s.settings.stateStore.Replica(), Domain: s.settings.domain, Authority: s.authority, Rows: s.rows,
		Ready: ready, Revocations: d, Profile: s.settings.profile, Agents: d.Agents(), Clusters: clusters,
		Notices: s.policies.Coverage.Notifier(), PodIDs: s.podIDs, Log: log, Workloads: s.workloads,
		Refusals: &s.refusals,
	})
}
