package server

import (
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/remote"
)

// service assembles the admin service.
func (s *Server) service() adminapi.Service {
	return s.withOperator(adminapi.Service{
		Distributor: s.distributor, Rotations: s.rotations, Federation: s.federation, Naming: s.naming, Policies: s.policies,
		Mesh:      s.mesh,
		Authority: s.authority, Log: s.log, Report: s.report, Replicas: s.replicas,
		Export: s.exporter().Export, Reseal: s.reseal,
		More: map[*grpc.ServiceDesc]any{
			&adminv1.Machines_ServiceDesc:      machine.Service{Registry: s.machines},
			&adminv1.Access_ServiceDesc:        s.access.service,
			&adminv1.BundleKeys_ServiceDesc:    s.bundleKeys.Admin(),
			&adminv1.JWTKeys_ServiceDesc:       s.jwt.Admin(),
			&adminv1.Registrations_ServiceDesc: s.registrations,
			&adminv1.Inspection_ServiceDesc:    s.inspection,
			&adminv1.SPIRE_ServiceDesc:         s.podIDs.Admin(s.following.Admin()),
			&adminv1.Downstream_ServiceDesc:    s.downstream.Admin(s.follower),
			&adminv1.Fleet_ServiceDesc:         s.agentHealth,
			&adminv1.Relay_ServiceDesc:         s.relay,
			&adminv1.Mint_ServiceDesc: &remote.Minter{
				Access: s.access.service, Registrations: s.registrations, Issuance: s.issuer, JWTKeys: s.jwt,
				DerivesNames: s.derivesNames, Privileged: s.unmintablePaths,
			},
		},
	})
}

func (s *Server) exporter() adminapi.Exporter {
	return adminapi.Exporter{
		Store: s.store, Authority: s.authority, Sealer: s.sealer, Replica: s.settings.stateStore.Replica(),
		Logger: s.logger, Rows: s.rows,
	}
}

// newReport connects the server's components to its status report.
func (s *Server) newReport() *adminapi.Reporter {
	c := s.settings
	r := adminapi.ReportConfig{
		Domain: c.domain, MaxTTL: c.profile.MaxTTL(), Parented: c.parent != nil,
		Ready: s.ready, WasReady: s.wasReady.Load, Authority: s.authority, Health: s.health,
		Own: s.own, Recent: s.requests.Recent(), Log: s.log, AuditLog: c.AuditLog, Issuance: s.issuance,
		IssuanceLog: c.IssuanceLog, Crls: s.distributor.Status, Store: s.replicas.Status, Rotation: s.rotations.Current,
		Reads: s.reads, Federation: s.federation.Report, BundleKey: s.distributor.BundleKey,
		Policies: s.policies.Status,
		Checks: []health.Check{
			s.signer.Problems, s.publisher.Problems, s.policies.Problems, s.naming.Problems, s.mesh.Problems,
			s.clusterProblems, s.downstream.Problems, s.follower.Problems, s.podIDProblems,
			s.replicas.Problems, s.lag.problems, s.clockProblems, s.distributor.Problems, s.programProblems,
			s.machineProblems,
			s.rotations.Problems, s.checker.Problems, s.checker.SVIDTypeProblems,
			s.enforcementProblems, s.fileProblems, s.checker.CredentialProblems, s.federation.Problems,
			s.bundleKeys.Problems, s.sharedNameProblems, s.jwt.Problems, s.theftProblems, s.ambiguousIDProblems,
			s.configProblems, s.sharedConfig.problems, s.mirrorProblems, s.backupProblems,
			health.TaskCheck(&s.tasks),
			s.chainProblems, s.unsupportedAgents,
		},
	}
	for _, k := range s.clusters {
		r.Clusters = append(r.Clusters, adminapi.ReportCluster{
			Name: k.Name, Ready: k.Ready, WasReady: k.WasReady, LacksSigningKey: k.LacksSigningKey,
		})
	}
	s.declareLimits()
	s.observeProxies()
	r.Logs = s.reportResources
	return adminapi.NewReporter(r)
}
