package server

import (
	"context"
	"errors"
	"net"
	"slices"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
	"github.com/chancery-project/chancery/server/adminapi/operator"
	"github.com/chancery-project/chancery/sync/handover"
)

// assemble opens the components that issuance depends on.
func (s *Server) assemble(byName map[string]csr.ClusterConfig) (err error) {
	state := s.state
	if err := s.assembleDistribution(byName); err != nil {
		return err
	}
	if state.settings.certManager != nil {
		s.certificates, err = openCertificates(state, s.clusters)
		if err != nil {
			return err
		}
	}
	d := s.distributor
	s.secrets = openSecrets(state, d, s.certificates)
	s.restarts, err = openRestarts(state, restartInputs{
		distributor: d, clusters: s.clusters, secrets: s.secrets, linkerd: s.hooks.Linkerd,
	})
	if err != nil {
		return err
	}
	migration := s.assembleRotation()
	s.jwt = openJWT(state, d)
	s.following = openFollowing(state, d)
	s.checker = newSourceChecker(state, s.rotation)
	s.onDemand = state.certificate.OnDemand(d.Revoked)
	state.registry.MustRegister(s.checker.OfferedRootGauge())

	var federationErr, machinesErr, accessErr error
	s.federation, federationErr = openFederation(state, d, s.jwt, s.following)
	s.machines, machinesErr = openMachines(state, d, func() net.Addr { return s.listeners.issuance.Addr() })
	s.access, accessErr = openAccess(state, d, s.clusters)
	if err := errors.Join(federationErr, machinesErr, accessErr); err != nil {
		return err
	}
	s.names, err = openDNSNames(state, byName)
	if err != nil {
		return err
	}
	s.podIDs, err = openPodIDs(state, s.clusters, byName, s.names, s.access.svids)
	if err != nil {
		return err
	}
	migration.breaks = append(migration.breaks, s.podIDs.MigrationBreaks)
	s.downstream, s.follower = openFleet(state, fleetInputs{
		distributor: d, rotation: s.rotation, jwt: s.jwt, federation: s.federation,
		findings: func() []document.ReportedFinding { return s.examiner.reportedFindings() }, // see assembleAdmin
	})
	s.bundleKeys = openBundleKeys(state, d)
	s.replicas = adminapi.OpenReplicas(adminapi.ReplicasConfig{
		Settings: state.settings.Storage.store, Authority: state.authority, StatusRecords: state.statusRecords,
		Log: state.log, ActorOf: access.ActorOf, Metrics: state.registry,
	})
	s.handover = handover.New(handover.Config{
		Replica: state.authority, Records: state.statusRecords, Standing: d.Agents().Standing(), Publisher: d,
		Ready: s.readiness.readyToServe, Logger: state.logger,
		Tell: func(ctx context.Context, replica string, version uint64) (bool, error) {
			return s.relay.Tell(ctx, replica, version) // the relay is opened before anything runs
		},
	})
	s.registrations = openRegistrations(state, s.names, s.access.scopes, d)
	s.assembleInspection(byName)
	return nil
}

// assembleDistribution opens secure naming and the extensions, and the components that deliver to agents and to
// Kubernetes.
func (s *Server) assembleDistribution(byName map[string]csr.ClusterConfig) (err error) {
	state := s.state
	c := state.settings
	if c.naming != nil {
		s.naming, err = openNaming(state, s.clusters)
		if err != nil {
			return err
		}
	}
	env := OpenEnv{
		Domain: state.domain, Aliases: c.aliases, Federated: state.federated, Authority: state.authority,
		Certificate: state.certificate, Clusters: s.clusters, Authenticators: byName, Naming: s.naming,
		RecordRead: state.reads.Record, Logger: state.logger, Metrics: state.registry, Restarts: c.restarts.Settings,
	}
	for _, x := range c.Extended {
		if err := x.Open(env, &s.hooks); err != nil {
			return err
		}
	}
	notices := slices.Clone(s.hooks.Events)
	if s.naming != nil {
		notices = append(notices, func(cluster string) func() []events.Notice {
			return func() []events.Notice { return s.naming.Notices(cluster) }
		})
	}
	s.events, err = openEvents(state, clusters.PodWatches(s.clusters), notices)
	if err != nil {
		return err
	}
	s.distributor = openDistribution(state, s.clusters, byName, s.naming, &s.hooks)
	if c.publishing != nil {
		s.publisher, err = openPublishing(state, s.distributor, s.clusters)
	}
	return err
}

// assembleRotation opens the rotations and their admin RPCs. It returns the checks of a migration, to which components
// that are opened later add theirs.
func (s *Server) assembleRotation() *migrationChecks {
	state := s.state
	migration := &migrationChecks{aliases: state.settings.aliases, federated: state.federated}
	migration.uses = append(migration.uses, adminapi.FormerUses(s.distributor.Agents().Former))
	if s.naming != nil {
		migration.uses = append(migration.uses, s.naming.Former)
		migration.breaks = append(migration.breaks, s.naming.MigrationBreaks)
	}
	migration.uses = append(migration.uses, s.hooks.FormerUses...)
	migration.breaks = append(migration.breaks, s.hooks.MigrationBreaks...)
	// The functions below use components that are opened later, but before anything runs.
	s.rotation = openRotation(state, rotationInputs{
		distributor: s.distributor, publisher: s.publisher, linkerd: s.hooks.Linkerd, migration: migration,
		secrets: s.secrets, restarts: s.restarts.evidence,
		names: func(f func(string, []string, string)) {
			s.registrations.Names(f)
			s.names.Names(f)
			s.podIDs.Names(f)
		},
	})
	s.rotations = adminapi.OpenRotations(adminapi.RotationsConfig{
		Manager: s.rotation, ActorOf: access.ActorOf, RecordRead: state.reads.Record,
		StatusRecords: state.statusRecords, ExternalRoot: state.hasExternalRoot, Elsewhere: s.otherCANotes,
	})
	return migration
}

// otherCANotes says what a rotation of the root needs from siblings, and from the federated peers of this CA and
// of its clusters.
func (s *Server) otherCANotes(compromised bool) []string {
	return slices.Concat(s.distributor.Siblings().RotationNotes(), s.federation.RotationNotes(compromised),
		s.downstream.Monitor.RotationNotes(compromised))
}

// assembleInspection opens the services with which admins examine agents, pods, machines and their certificates.
func (s *Server) assembleInspection(byName map[string]csr.ClusterConfig) {
	state := s.state
	c := state.settings
	d := s.distributor
	refusals := new(inspection.Refusals)
	s.workloads, s.agentHealth = openAgentHealth(state, d, byName, s.machines, refusals)
	log := operator.New(operator.Config{LogDir: c.IssuanceLog, LogKey: state.logKey(), MaxTTL: c.MaxTTL()})
	s.inspection = inspection.New(inspection.Config{
		Replica: c.Storage.store.Replica(), Domain: state.domain, Authority: state.authority, Rows: state.rows,
		Ready: s.readiness.ready, Revocations: d, Profile: c.profile, Agents: d.Agents(), Clusters: byName,
		Notices: s.hooks.PodNotices, Policies: s.hooks.PodPolicies, PodIDs: s.podIDs, Log: log,
		Workloads: s.workloads, Refusals: refusals, BlockedRestart: s.restarts.blocked,
	})
}
