package server

import (
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/certmanager"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/fleet"
)

// assembleIssuance opens the services that sign for clients, and those of the extensions. It returns the gRPC services
// that the issuance port has besides the issuance API.
func (s *Server) assembleIssuance(byName map[string]csr.ClusterConfig) (more []*grpc.ServiceDesc, err error) {
	state := s.state
	c := state.settings
	d := s.distributor
	s.sampler = openSampler(state.logger, state.registry)
	s.requests = csr.NewMetrics(state.registry)
	s.issuer, err = csr.NewService(csr.Config{
		Authority: state.authority.Signing, Distributor: d, Agents: d.Agents(), Bundles: d.Bundles(),
		Aliases: c.aliases,
		Profile: c.profile, Clusters: byName, Admission: c.admission,
		Log: state.log, Sampler: s.sampler, Logger: state.logger, Metrics: s.requests,
		MaxConnectionAge: c.connections.MaxAge, DrainDelay: c.connections.DrainDelay,
		OldRoot: s.onDemand, MinTLSVersion: c.minTLS, Registrations: s.registrations,
		Machines: s.machines.Authenticator,
		Observer: observers{s.inspection, s.agentHealth}, Names: s.names, DerivesNames: state.derivesNames,
	})
	if err != nil {
		return nil, err
	}
	signers := signer.Env{
		Domain: state.domain, Authority: leadingSigner{state.authority.Signing, state.authority.IsLeader},
		Profile: c.profile, Clusters: byName, Log: state.log,
		Sampler: s.sampler, Agents: d.Agents(), Revocations: d, Logger: state.logger, Metrics: state.registry,
		DerivesNames: state.derivesNames, PodWatch: clusters.PodWatches(s.clusters),
	}
	if c.signing != nil {
		s.signer, err = c.signing.Open(signers)
		if err != nil {
			return nil, c.configError(err)
		}
	}
	if c.certManager != nil {
		s.certIssuer = c.certManager.Open(certmanager.Env{
			Env: signers, Secrets: state.authority.Secrets, Watch: s.certificates, Names: s.names,
		})
	}
	// Picks up new roots, and replaces at once a certificate that expired while there was no issuer.
	state.authority.Signing.OnUse(state.certificate.Renew)
	more, err = fleet.Services(s.issuer, state.domain, state.authority, c.grants, s.downstream)
	if err != nil {
		return nil, c.configError(err)
	}
	more = append(more, s.issuer.EnrollmentService(s.machines.Enroller.Enroll), s.issuer.JWTService(s.jwt.Signer),
		d.SiblingService())
	for _, serve := range s.hooks.Serve {
		if err := serve(ServeEnv{Issuance: s.issuer, Endorse: d.Endorse}, &s.services); err != nil {
			return nil, c.configError(err)
		}
	}
	return append(more, s.services.Issuance...), nil
}

// leadingSigner is the authority as the signer of Kubernetes requests uses it.
type leadingSigner struct {
	*authority.Signing
	isLeader func() bool
}

// IsLeader reports whether this replica is the leader.
func (s leadingSigner) IsLeader() bool { return s.isLeader() }

// connectReadiness gives the readiness check the components on which issuance depends.
func (s *Server) connectReadiness(issuance *csr.Server) {
	state := s.state
	var conditions []func() error
	if state.issuance != nil {
		conditions = append(conditions, state.issuance.Err)
	}
	s.readiness = readiness{
		authority: state.authority, parent: state.parent, own: state.own, keyHealth: state.health,
		statusRecords: state.statusRecords, clusters: s.clusters, needsCluster: s.hooks.NeedsCluster,
		conditions: append(conditions, state.log.Err, state.logs.Err, s.distributor.Ready, s.handover.Err),
		grpc:       issuance, logger: state.logger,
	}
}

// openSampler creates the sampler that lints some certificates after issuance.
func openSampler(logger *slog.Logger, metrics prometheus.Registerer) *ca.Sampler {
	found := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "chancery_ca_lint_findings_total",
		Help: "Sampled certificates that failed an RFC lint after issuance. Each one is a bug.",
	})
	metrics.MustRegister(found)
	return &ca.Sampler{Logger: logger, Found: found.Inc}
}
