package server

import (
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/server/adminapi"
)

// newReport returns the source of the server's status.
func (s *Server) newReport() *adminapi.Reporter {
	c := s.settings
	s.declareLimits()
	s.observeProxies()
	return adminapi.NewReporter(adminapi.ReportConfig{
		Domain: c.domain, MaxTTL: c.profile.MaxTTL(), Parented: c.parent != nil, Authority: s.authority,
		Health: s.health, Recent: s.requests.Recent(), Log: s.log, AuditLog: c.AuditLog, Reads: s.reads,
		Issuance: s.issuance, IssuanceLog: c.IssuanceLog, Server: s,
	})
}

// AddHealth adds the state and the findings of the server's components to a status report.
func (s *Server) AddHealth(state *health.State) {
	state.NotReady = health.ErrorText(s.ready())
	state.WasReady = s.wasReady.Load()
	if own := s.own(); own != nil {
		state.Certs = append(state.Certs, health.NewCertificate(health.KindServer, "active", true, own.Leaf(), state.Time))
	}
	key, err := s.distributor.Source.Key()
	state.Document.SetBundleKey(key, health.ErrorText(err))
	state.Store = s.replicas.Status()
	state.Storage = s.logs.Status()
	state.CRLs = s.distributor.Monitor.Status()
	state.Rotation = status.RotationOf(s.rotations.Current())
	state.Policies = s.policies.Health.Status()
	state.Federation, state.BundleEndpoint = s.federation.Report()
	for _, k := range s.clusters {
		state.Clusters = append(state.Clusters, health.Cluster{
			Name: k.Name, NotReady: health.ErrorText(k.Ready()), WasReady: k.WasReady(), LacksSigningKey: k.LacksSigningKey(),
		})
	}
	for _, u := range limits.ReadCapacity(s.registry) {
		state.Capacity = append(state.Capacity, health.Capacity{Name: u.Name, Used: u.Used, Limit: u.Limit})
	}
	state.AgentCapacity = status.CapacityOf(s.distributor.Agents().NearLimits())
	for _, check := range s.checks() {
		state.Add(check()...)
	}
}

// checks lists every function that contributes findings to the status.
func (s *Server) checks() []health.Check {
	return []health.Check{
		s.signer.Problems, s.publisher.Problems, s.policies.Health.Problems, s.naming.Problems, s.mesh.Status.Problems,
		s.clusterProblems, s.downstream.Monitor.Problems, s.follower.Problems, s.podIDProblems,
		s.replicas.Problems, s.lag.problems, s.clockProblems, s.distributor.Monitor.Problems, s.programProblems,
		s.machineProblems,
		s.rotations.Problems, s.checker.Problems, s.checker.SVIDTypeProblems,
		s.enforcementProblems, s.fileProblems, s.checker.CredentialProblems, s.federation.Problems,
		s.bundleKeys.Problems, s.sharedNameProblems, s.jwt.Problems, s.theftProblems, s.ambiguousIDProblems,
		s.configProblems, s.sharedConfig.problems, s.mirrorProblems, s.backupProblems,
		health.TaskCheck(&s.tasks),
		s.chainProblems, s.unsupportedAgents,
	}
}
