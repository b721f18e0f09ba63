package server

import (
	"encoding/json"
	"maps"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/operator"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/secrethealth"
)

// assembleAdmin opens the status, the reloads and the admin API, and the relay by which other replicas reach that.
func (s *Server) assembleAdmin() {
	state := s.state
	c := state.settings
	d := s.distributor
	s.relay = &remote.Relay{
		Authority: state.authority, StatusRecords: state.statusRecords, Own: state.own, Endorse: d.Endorse,
		Revocations: d.Revoked, Fleet: s.agentHealth, Sealer: state.sealer, Told: s.handover.Told,
		Status: func() (*chanceryv1.GetStatusResponse, error) {
			own, err := s.report.State()
			if err != nil {
				return nil, err
			}
			return status.ResponseOf(own), nil
		},
	}
	s.formats = &formatController{Replica: state.authority.Replica, Logger: state.logger, Configured: c.State.Format}
	s.lag = &lagWatch{domain: state.domain, authority: state.authority, statusRecords: state.statusRecords}
	s.sharedConfig = compareConfigs(state)
	s.Reloader = &Reloader{
		state: state, federation: s.federation, access: s.access, siblings: d.Siblings().Set(), listeners: &s.listeners,
	}
	s.inspection.DeniedNames = s.names.DeniedTo
	secrets, secretChecks := s.openSecretHealth()
	declareLimits(state.registry, state.authority.Document)
	s.report = adminapi.NewReporter(adminapi.ReportConfig{
		Domain: state.domain, MaxTTL: c.profile.MaxTTL(), Parented: c.Sources.HasParent(), Authority: state.authority,
		Health: state.health, Recent: s.requests.Recent(), Log: state.log, AuditLog: c.AuditLog, Reads: state.reads,
		Issuance: state.issuance, IssuanceLog: c.IssuanceLog,
		Server: &healthSources{
			readiness: &s.readiness, own: state.own, distributor: d, replicas: s.replicas, logs: state.logs,
			rotations: s.rotations, federation: s.federation, clusters: s.clusters, metrics: state.registry,
			extensions: s.hooks.Health, checks: append(s.checks(), secretChecks...),
		},
	})
	s.examiner = &examiner{
		settings: c, report: s.report, rotation: s.rotation, distributor: d, following: s.following, jwt: s.jwt,
		recordRead: state.reads.Record,
	}
	s.adminAPI = s.adminServices()
	s.adminAPI.More[&adminv1.Secrets_ServiceDesc] = secrets
	// chancery.v1.Operator builds on the other admin RPCs.
	service := operator.New(operator.Config{
		ActorOf: access.ActorOf, RecordRead: state.reads.Record, Admin: s.adminAPI,
		Describe: func() (*adminv1.ServerDescription, error) { return describe(state) },
		Diagnose: s.examiner.Diagnose, Reload: s.Reloader.reloadAs,
		SealingKey: c.State.SealingKey, AuditLog: c.AuditLog, LogDir: c.IssuanceLog, LogKey: state.logKey(),
		Formats: s.formats, Inspection: s.inspection, MaxTTL: c.MaxTTL(), Backups: c.Backups,
	})
	s.adminAPI.More[&adminv1.Operator_ServiceDesc] = service
	s.access.scopes.Plan = service.PlanRevocation
	s.access.scopes.Rules = s.services.ScopeRules
}

// openSecretHealth returns the admin service about Secrets, and their checks. There are none without certManager.
func (s *Server) openSecretHealth() (adminv1.SecretsServer, []health.Check) {
	state := s.state
	ca := secrethealth.CA{Domain: state.domain, Document: state.authority.Document, Current: state.authority.CurrentDomain}
	if s.certificates == nil {
		return secrethealth.Service{CA: ca}, nil
	}
	monitor := secrethealth.NewMonitor(ca, s.certificates, s.distributor)
	state.registry.MustRegister(monitor)
	s.services.Components = append(s.services.Components, monitor.Run)
	return monitor, []health.Check{monitor.Problems, s.certIssuer.Problems}
}

// adminServices returns the admin API without chancery.v1.Operator and chancery.v1.Secrets.
func (s *Server) adminServices() adminapi.Service {
	state := s.state
	more := map[*grpc.ServiceDesc]any{
		&adminv1.Machines_ServiceDesc:      s.machines.Admin,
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
			Access: s.access.service, Registrations: s.registrations, Issuance: s.issuer, JWTKeys: s.jwt.Signer,
			DerivesNames: state.derivesNames,
			Privileged:   func() map[string]string { return state.current.Load().admins.unmintable },
		},
	}
	maps.Copy(more, s.services.Admin)
	return adminapi.Service{
		Admin: s.distributor.Admin, Rotations: s.rotations, Replicas: s.replicas, Federation: s.federation,
		Naming: s.naming, Policies: s.services.Policies, Authority: state.authority, Log: state.log, Report: s.report,
		Export: exporter(state).Export, Reseal: newResealer(state).reseal, More: more,
	}
}

// registerMetrics adds the metrics that need the assembled server.
func (s *Server) registerMetrics() {
	state := s.state
	collector := healthCollector{
		domain: state.domain, authority: state.authority, own: state.own, ready: s.readiness.ready,
		rotations: s.rotations, logger: state.logger,
	}
	state.registry.MustRegister(collector, s.downstream.Monitor, health.Expiries{
		Name: "chancery_ca_certificate_expiry_seconds", Read: collector.expiries,
		Help: "Seconds until a certificate of the authority, or the server's own, expires.",
	})
	check := findingsCheck{examiner: s.examiner, authority: state.authority, relay: s.relay, agentHealth: s.agentHealth}
	s.findings = check.export(state.registry, state.logger)
}

// exporter returns the component that exports the state for a backup.
func exporter(s *replicaState) adminapi.Exporter {
	return adminapi.Exporter{Authority: s.authority, Sealer: s.sealer, Logger: s.logger, Rows: s.rows}
}

// describe returns the settings that commands would otherwise read from the config.
func describe(s *replicaState) (_ *adminv1.ServerDescription, err error) {
	c := s.settings
	d := &adminv1.ServerDescription{
		Replica: c.Storage.store.Replica(), TrustDomain: c.TrustDomain, HasParent: c.Sources.HasParent(),
		LogDir: c.IssuanceLog, LogKey: s.logKey(), RootMaxAgeSeconds: new(int64(c.rotation.RootMaxAge.Seconds())),
		Release: process.Release(), Protocol: syncwire.Protocol,
	}
	for _, l := range s.authority.Document().Logs {
		d.Replicas = append(d.Replicas,
			&adminv1.ListedReplica{Name: l.Replica, LogKey: l.Key, Dead: l.DeclaredDead != nil})
	}
	d.PolicySettings, err = json.Marshal(c.Needs.Described)
	return d, err
}
