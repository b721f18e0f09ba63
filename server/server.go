package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/machine/registrations"
	"github.com/chancery-project/chancery/mesh/peers"
	"github.com/chancery-project/chancery/rotate/bundlekey"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/agenthealth"
	"github.com/chancery-project/chancery/server/adminapi/inspection"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/spire/follow"
	"github.com/chancery-project/chancery/spire/podids"
	"github.com/chancery-project/chancery/sync/handover"
	"github.com/chancery-project/chancery/trust"
)

// Server is everything that `chancery server` runs. Call Open, Listen, Run and Close, in that order.
type Server struct {
	core
	feeds

	clusters      []*clusters.Cluster
	distributor   *distribute.Distributor
	publisher     *publish.Publisher  // publishes roots to Kubernetes; may be nil
	signer        *signer.Service     // signs Kubernetes requests; may be nil
	rotation      *controller.Manager // runs the rotations
	rotations     *adminapi.Rotations // their admin RPCs
	replicas      *adminapi.Replicas
	federation    *federation.Controller
	following     *follow.Controller // follows a SPIRE deployment
	jwt           *jwtkeys.Controller
	bundleKeys    *bundlekey.Controller
	machines      *machine.Registry
	refusals      inspection.Refusals
	registrations *registrations.Registry
	names         *dnsnames.Guard    // bounds the DNS names of workloads
	podIDs        *podids.Controller // the registrations of pods
	workloads     *agenthealth.Workloads
	inspection    *inspection.Service
	agentHealth   *agenthealth.Service
	access        *adminAccess
	requests      *csr.Metrics
	checker       *sources.Checker     // checks the sources of roots, issuers and keys
	onDemand      *servercert.OnDemand // the server's additional certificates
	report        *adminapi.Reporter
	downstream    *fleet.Service    // for the servers that follow this one
	follower      *fleet.Follower   // of this server's parent
	peers         *peers.Exchange   // exchanges global Services within a fleet
	relay         *remote.Relay     // calls between replicas
	handover      *handover.Watcher // sends agents to another replica while this one cannot publish
	lag           *lagWatch
	sharedConfig  *sharedConfig
	findings      *health.Gauge
	tasks         task.Registry // the failures of background work
	sampler       *ca.Sampler
	issuer        *csr.Service     // the issuance API
	adminAPI      adminapi.Service // one for all listeners, so that they share its limits
	grpc          *csr.Server
	retired       atomic.Pointer[error] // why grpc was stopped early, or nil

	listener  net.Listener // set by Listen
	metrics   net.Listener // set by Listen
	admin     net.Listener // set by Listen
	listeners []listener   // the optional ones

	wasReady atomic.Bool  // at least once since startup
	scraped  atomic.Int64 // when the metrics were last read, in Unix seconds

	reloading sync.Mutex            // held during a reload
	reloadErr atomic.Pointer[error] // of the last reload
}

// listener is a component with an optional address. Its methods do nothing if that is not configured.
type listener interface {
	Listen() error
	AddrLine() string // for the address file
	Close()
}

// Open assembles a server. It reports missing dependencies before anything listens, and config errors before it touches
// the state or the audit log.
func Open(ctx context.Context, settings *Settings, logger *slog.Logger) (_ *Server, err error) {
	s := &Server{core: core{settings: settings, logger: logger, registry: process.NewRegistry()}}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	if settings.hasServed() { // a first start fails instead, which shows a mistake sooner
		settings.clusters.SurviveFiles()
	}
	var byName map[string]csr.ClusterConfig
	s.clusters, byName, err = settings.clusters.Open(logger, s.registry)
	if err != nil {
		return nil, settings.configError(err)
	}
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	if err := s.assemble(byName); err != nil {
		return nil, settings.configError(err)
	}
	if err := s.assembleIssuance(byName); err != nil {
		return nil, err
	}
	s.listeners = []listener{s.access, s.federation, s.policies.Webhook(), s.proxies, s.mesh.Injection(), s.jwt}
	s.registerMetrics()
	return s, nil
}

// assemble opens the components that issuance depends on.
func (s *Server) assemble(byName map[string]csr.ClusterConfig) error {
	src, err := s.openFeeds(s.clusters)
	if err != nil {
		return err
	}
	d := s.openDistribution(src, s.clusters, byName)
	publisher, err := s.openPublishing(d, s.clusters)
	if err != nil {
		return err
	}
	rotation := s.openRotation(d, publisher, byName, func(f func(string, []string, string)) {
		s.registrations.Names(f) // all are opened below, before anything runs
		s.names.Names(f)
		s.podIDs.Names(f)
	})
	s.rotations = adminapi.OpenRotations(adminapi.RotationsConfig{
		Manager: rotation, ActorOf: access.ActorOf, RecordRead: s.reads.Record, Elsewhere: s.otherCANotes,
		StatusRecords: s.statusRecords, ExternalRoot: s.hasExternalRoot,
	})
	jwt := s.openJWT(d)
	followed := s.openFollowing(d)
	s.feeds = src
	s.distributor = d
	s.publisher = publisher
	s.rotation = rotation
	s.jwt = jwt
	s.following = followed
	s.checker = s.newSourceChecker(rotation)
	s.onDemand = s.certificate.OnDemand(d.Revoked)
	s.registry.MustRegister(s.checker.OfferedRootGauge())

	var federationErr, machinesErr, accessErr error
	s.federation, federationErr = s.openFederation(d, jwt, followed)
	s.machines, machinesErr = s.openMachines(d, func() net.Addr { return s.listener.Addr() })
	s.access, accessErr = s.openAccess(d)
	if err := errors.Join(federationErr, machinesErr, accessErr); err != nil {
		return err
	}
	s.names, err = s.openDNSNames(byName)
	if err != nil {
		return err
	}
	s.podIDs, err = s.openPodIDs(byName)
	if err != nil {
		return err
	}
	s.openFleet(d, rotation)
	s.peers = s.openPeers()
	s.bundleKeys = s.openBundleKeys(d)
	s.replicas = s.openReplicas()
	s.handover = s.openHandover(d)
	s.registrations = s.openRegistrations(s.names, s.access.scopes, d)
	s.agentHealth = s.openAgentHealth(d, byName)
	s.inspection = s.openInspection(d, byName, s.ready)
	return nil
}

// assembleIssuance opens the services that sign for clients.
func (s *Server) assembleIssuance(byName map[string]csr.ClusterConfig) error {
	c := s.settings
	d := s.distributor
	s.sampler = s.openSampler()
	s.requests = csr.NewMetrics(s.registry)
	service, err := csr.NewService(csr.Config{
		Authority: s.authority, Distributor: d, Agents: d.Agents(), Bundles: d.Bundles(), Aliases: c.aliases,
		Profile: c.profile, Clusters: byName, Admission: c.admission,
		Log: s.log, Sampler: s.sampler, Logger: s.logger, Metrics: s.requests,
		MaxConnectionAge: c.connections.MaxAge, DrainDelay: c.connections.DrainDelay,
		OldRoot: s.onDemand, MinTLSVersion: c.minTLS, Registrations: s.registrations, Machines: s.machines,
		Observer: observers{s.inspection, s.agentHealth}, Names: s.names, DerivesNames: s.derivesNames,
	})
	if err != nil {
		return err
	}
	s.signer, err = s.openSigner(d, s.sampler, byName)
	if err != nil {
		return c.configError(err)
	}
	// Picks up new roots, and replaces at once a certificate that expired while there was no issuer.
	s.authority.Signing.OnUse(s.certificate.Renew)
	more, err := fleet.Services(service, c.domain, s.authority, c.grants, s.downstream)
	if err != nil {
		return c.configError(err)
	}
	more = append(more, s.ztunnelServices(service)...)
	more = append(more, service.EnrollmentService(s.machines.Enroller.Enroll), service.JWTService(s.jwt), d.SiblingService())
	s.proxies, err = s.openLinkerd(service, s.policies)
	if err != nil {
		return c.configError(err)
	}
	s.issuer = service
	s.grpc = csr.NewServer(service, s.own, append(more, s.peers.Desc(), s.assembleAdmin())...)
	return nil
}

// assembleAdmin opens the admin API, and returns the service by which other replicas reach it.
func (s *Server) assembleAdmin() *grpc.ServiceDesc {
	s.relay = &remote.Relay{
		Authority: s.authority, StatusRecords: s.statusRecords, Own: s.own, Endorse: s.distributor.Endorse,
		Revocations: s.distributor.Revoked, Fleet: s.agentHealth, Sealer: s.sealer, Told: s.handover.Told,
	}
	s.lag = &lagWatch{core: &s.core}
	s.sharedConfig = s.compareConfigs()
	s.report = s.newReport()
	s.adminAPI = s.service()
	s.serveScopes(s.adminAPI)
	return s.relay.Desc(access.NewRelayed(s.access.guard, s.adminAPI))
}

// Registry returns where the server's metrics are registered.
func (s *Server) Registry() *prometheus.Registry { return s.registry }

// Bundle returns the roots that the server issues under.
func (s *Server) Bundle() (*trust.Bundle, error) {
	issuer, err := s.authority.Signing.Issuer()
	if err != nil {
		return nil, err
	}
	return issuer.Bundle(), nil
}

// expiries returns the expiry of each certificate that the server depends on.
func (s *Server) expiries() map[string]time.Time {
	out := s.authority.Signing.Expiries()
	if own := s.own(); own != nil {
		out["server"] = own.NotAfter()
	}
	return out
}

// Listen opens all addresses and the admin socket, so that one in use is an error before anything runs.
func (s *Server) Listen() (listen, metrics net.Addr, err error) {
	s.listener, err = process.Listen("listen", s.settings.Listen)
	if err != nil {
		return nil, nil, s.settings.configError(err)
	}
	if s.settings.stateStore.Shared() {
		s.statusRecords.SetAddresses(remote.RelayAddresses(s.listener.Addr().(*net.TCPAddr)))
		s.statusRecords.SetConfig(s.settings.sharedDigests())
	}
	s.metrics, err = process.Listen("metrics", s.settings.Metrics)
	if err != nil {
		return nil, nil, s.settings.configError(err)
	}
	s.admin, err = access.Listen(s.settings.AdminSocket())
	if err != nil {
		return nil, nil, err
	}
	var errs []error
	for _, l := range s.listeners {
		errs = append(errs, l.Listen())
	}
	if err := errors.Join(errs...); err != nil {
		return nil, nil, s.settings.configError(err)
	}
	return s.listener.Addr(), s.metrics.Addr(), nil
}

// Close releases what Open and Listen opened. It works on a partly opened server.
func (s *Server) Close() {
	for _, l := range []net.Listener{s.listener, s.metrics, s.admin} {
		if l != nil {
			l.Close()
		}
	}
	for _, l := range s.listeners {
		l.Close()
	}
	s.close()
}
