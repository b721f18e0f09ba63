package server

import (
	"context"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	certissuer "github.com/chancery-project/chancery/csr/certmanager"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/machine/registrations"
	"github.com/chancery-project/chancery/rotate/bundlekey"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/spire/follow"
	"github.com/chancery-project/chancery/spire/podids"
	"github.com/chancery-project/chancery/sync/handover"
	"github.com/chancery-project/chancery/trust"
)

// Server is everything that `chancery server` runs. Call Open, Listen, Run and Close, in that order.
//
// It only connects components. The files assemble*.go open them, run.go lists what runs, and checks.go lists what
// reports findings.
type Server struct {
	// Reloader reloads the config, as SIGHUP does.
	Reloader *Reloader

	state     *replicaState
	hooks     Hooks    // of the extensions
	services  Services // of the extensions
	listeners listeners
	readiness readiness
	tasks     task.Registry // the failures of background work

	// Opened by assemble.
	clusters      []*clusters.Cluster
	naming        *namingserver.Controller // nil if not configured
	events        []*events.Recorder       // one for each cluster with API server access
	certificates  *certmanager.Watch       // cert-manager's Certificates; nil if not configured
	secrets       *secretRenewals          // nil if not configured
	restarts      podRestarts
	distributor   *distribute.Distributor
	publisher     *publish.Publisher  // publishes roots to Kubernetes; nil if not configured
	rotation      *controller.Manager // runs the rotations
	checker       *sources.Checker    // checks the sources of roots, issuers and keys
	bundleKeys    *bundlekey.Controller
	jwt           *jwtkeys.Controller
	following     *follow.Controller // follows a SPIRE deployment
	federation    *federation.Controller
	downstream    *fleet.Service       // for the servers that follow this one
	follower      *fleet.Follower      // of this server's parent
	onDemand      *servercert.OnDemand // the server's additional certificates
	access        *adminAccess
	machines      *machine.Registry
	registrations *registrations.Registry
	names         *dnsnames.Guard    // bounds the DNS names of workloads
	podIDs        *podids.Controller // the registrations of pods
	rotations     *adminapi.Rotations
	replicas      *adminapi.Replicas
	handover      *handover.Watcher // sends agents to another replica while this one cannot publish
	workloads     *agenthealth.Workloads
	agentHealth   *agenthealth.Service
	inspection    *inspection.Service

	// Opened by assembleIssuance.
	sampler    *ca.Sampler
	requests   *csr.Metrics
	issuer     *csr.Service       // the issuance API
	signer     *signer.Service    // signs Kubernetes requests; nil if not configured
	certIssuer *certissuer.Issuer // signs cert-manager's requests; nil if not configured

	// Opened by assembleAdmin.
	relay        *remote.Relay // calls between replicas
	formats      *formatController
	lag          *lagWatch
	sharedConfig *sharedConfig
	report       *adminapi.Reporter
	examiner     *examiner
	findings     *health.Gauge
	adminAPI     adminapi.Service // one for all listeners, so that they share its limits
}

// Open assembles a server. It reports missing dependencies before anything listens, and config errors before it touches
// the state or the audit log.
func Open(ctx context.Context, settings *Settings, logger *slog.Logger) (_ *Server, err error) {
	s := &Server{
		state:     &replicaState{settings: settings, logger: logger, registry: process.NewRegistry()},
		services:  Services{Admin: map[*grpc.ServiceDesc]any{}, ScopeRules: map[string]scope.Rule{}},
		listeners: listeners{addrFile: settings.AddrFile},
	}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	if settings.Storage.hasServed() { // a first start fails instead, which shows a mistake sooner
		settings.clusters.SurviveFiles()
	}
	var byName map[string]csr.ClusterConfig
	s.clusters, byName, err = settings.clusters.Open(logger, s.state.registry)
	if err != nil {
		return nil, settings.configError(err)
	}
	if err := s.state.open(ctx); err != nil {
		return nil, err
	}
	if err := s.assemble(byName); err != nil {
		return nil, settings.configError(err)
	}
	more, err := s.assembleIssuance(byName)
	if err != nil {
		return nil, err
	}
	s.assembleAdmin()
	relayed := s.relay.Desc(access.NewRelayed(s.access.guard, s.adminAPI))
	s.connectReadiness(csr.NewServer(s.issuer, s.state.own, append(more, relayed)...))
	optional := append([]Listener{s.access, s.federation}, s.services.Listeners...)
	s.listeners.optional = append(optional, s.jwt.Discovery)
	s.registerMetrics()
	return s, nil
}

// Registry returns where the server's metrics are registered.
func (s *Server) Registry() *prometheus.Registry { return s.state.registry }

// Bundle returns the roots that the server issues under.
func (s *Server) Bundle() (*trust.Bundle, error) {
	issuer, err := s.state.authority.Signing.Issuer()
	if err != nil {
		return nil, err
	}
	return issuer.Bundle(), nil
}

// Listen opens all addresses and the admin socket, so that one in use is an error before anything runs.
func (s *Server) Listen() (listen, metrics net.Addr, err error) {
	c := s.state.settings
	if err := s.listeners.open(c); err != nil {
		return nil, nil, err
	}
	listen = s.listeners.issuance.Addr()
	if c.Storage.store.Shared() {
		s.state.statusRecords.SetAddresses(remote.RelayAddresses(listen.(*net.TCPAddr)))
		s.state.statusRecords.SetConfig(sharedDigests(c))
	}
	return listen, s.listeners.metrics.Addr(), nil
}

// Close releases what Open and Listen opened. It works on a partly opened server.
func (s *Server) Close() {
	s.listeners.close()
	s.state.close()
}
