package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/machine/rows"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/server/admin"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/admin/inspection"
	"github.com/chancery-project/chancery/internal/server/admin/remote"
	"github.com/chancery-project/chancery/internal/server/clusters"
	"github.com/chancery-project/chancery/internal/server/distribution"
	"github.com/chancery-project/chancery/internal/server/events"
	serverfederation "github.com/chancery-project/chancery/internal/server/federation"
	"github.com/chancery-project/chancery/internal/server/fleet"
	"github.com/chancery-project/chancery/internal/server/following"
	"github.com/chancery-project/chancery/internal/server/jwtkeys"
	serverlinkerd "github.com/chancery-project/chancery/internal/server/linkerd"
	"github.com/chancery-project/chancery/internal/server/logs"
	"github.com/chancery-project/chancery/internal/server/machines"
	"github.com/chancery-project/chancery/internal/server/machines/registrations"
	servermesh "github.com/chancery-project/chancery/internal/server/mesh"
	"github.com/chancery-project/chancery/internal/server/naming"
	"github.com/chancery-project/chancery/internal/server/policies"
	"github.com/chancery-project/chancery/internal/server/publishing"
	"github.com/chancery-project/chancery/internal/server/signing"
	"github.com/chancery-project/chancery/internal/server/webhook"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/rotate/staged"
	"github.com/chancery-project/chancery/trust"
)

// Server is everything that `chancery server` runs. Call Open, Listen, Run and Close, in that order.
type Server struct {
	settings    *Settings
	logger      *slog.Logger
	log         *audit.Log
	issuance    *issuelog.Log // nil without one
	logs        *logs.Manager
	store       store.Store
	sealer      *keys.Sealer
	keys        KeyStore // nil if keys are sealed in the state
	health      *keys.Health
	authority   *authority.Keeper
	board       *board.Board // replica status records
	replicas    *admin.Replicas
	distributor *distribution.Distributor
	rotation    *staged.Manager
	rotations   *admin.Rotations
	federation  *serverfederation.Controller
	following   *following.Controller
	rows        *rows.Table // machines, join tokens and registrations
	machines    *machines.Registry
	jwt         *jwtkeys.Controller
	mesh        *servermesh.Controller // nil if not configured
	naming      *naming.Controller     // nil if not configured
	policies    *policies.Controller   // nil if not configured
	events      []*events.Recorder
	notes       *access.Notes
	parent      *Renewer // nil without one
	clusters    []*clusters.Cluster
	signer      *signing.Signer       // signs Kubernetes requests; may be nil
	publisher   *publishing.Publisher // publishes roots to Kubernetes; may be nil
	sampler     *ca.Sampler
	requests    *csr.Metrics
	report      *admin.Reporter
	keeper      *rotate.Keeper // renews the server's own certificate
	grpc        *csr.Server
	proxies     *serverlinkerd.Endpoint // serves Linkerd proxies; may be nil
	registry    *prometheus.Registry
	wasReady    atomic.Bool  // at least once since startup
	listener    net.Listener // set by Listen
	metrics     net.Listener // set by Listen
	admin       net.Listener // set by Listen

	access        adminAccess
	outgoingCert  outgoingCertificate
	registrations *registrations.Registry
	inspection    *inspection.Service
	fleet         *fleet.Service
}

// Open assembles a server. It reports missing dependencies before anything listens, and config errors before it touches
// the state or the audit log.
func Open(ctx context.Context, settings *Settings, logger *slog.Logger) (_ *Server, err error) {
	s := &Server{settings: settings, logger: logger, registry: process.NewRegistry()}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()
	var byName map[string]csr.ClusterConfig
	if s.clusters, byName, err = settings.clusters.Open(logger, s.registry); err != nil {
		return nil, settings.configError(err)
	}
	if err := s.openState(ctx); err != nil {
		return nil, err
	}
	if s.issuance != nil {
		s.registry.MustRegister(IssuanceLogEntries(s.issuance))
	}
	s.health = keys.NewHealth(keys.HealthConfig{Keys: s.authority.Keys, Logger: logger, Metrics: s.registry})
	if err := s.openNaming(); err != nil {
		return nil, settings.configError(err)
	}
	s.openDistribution(slices.Collect(maps.Keys(byName)))
	if err := s.openPublishing(); err != nil {
		return nil, settings.configError(err)
	}
	s.openRotation(byName)
	if err := errors.Join(s.openFederation(), s.openMachines(), s.openAccess()); err != nil {
		return nil, settings.configError(err)
	}
	s.replicas = admin.OpenReplicas(admin.ReplicasConfig{
		Place: settings.stateStore, Authority: s.authority, Board: s.board, Log: s.log, ActorOf: access.ActorOf,
		Metrics: s.registry,
	})
	s.sampler = newSampler(s.registry, logger)
	s.requests = csr.NewMetrics(s.registry)
	service, err := csr.NewService(csr.Config{
		Domain: settings.domain, Present: s.authority.Present, Issuers: s.authority.Issuers, Aliases: settings.aliases,
		Profile: settings.profile, Clusters: byName, Admission: settings.admission,
		Log: s.log, Sampler: s.sampler, Logger: logger, Metrics: s.requests,
		Revocations: s.distributor.Revoked, Agents: s.distributor.Agents(), Checkpoints: s.distributor.Checkpoints,
		Bundles: s.distributor.Bundles(), Tainted: s.distributor.Tainted,
		MaxConnectionAge: settings.connections.MaxAge, DrainDelay: settings.connections.DrainDelay,
		Outgoing: s.outgoing, MinTLSVersion: settings.minTLS, Registrations: s.openRegistrations(), Machines: s.machines,
		Observer: s.openObservers(byName),
	})
	if err != nil {
		return nil, err
	}
	s.signer, err = settings.signing.Open(signing.Env{
		Domain: settings.domain, Authority: s.authority, Profile: settings.profile, Clusters: byName, Log: s.log,
		Sampler: s.sampler, Agents: s.distributor.Agents(),
		Revocations: s.distributor.Revoked, Logger: logger, Metrics: s.registry,
	})
	if err != nil {
		return nil, settings.configError(err)
	}
	s.keeper = rotate.NewKeeper(rotate.KeeperConfig{
		ID: trust.SystemID(s.authority.Present(), "server"), Issue: s.issueOwn, Logger: logger,
	})
	// Picks up new roots, and replaces at once a certificate that expired while there was no issuer.
	s.authority.OnUse(func() { s.keeper.Renew(0) })
	below, err := DownstreamServices(service, settings.domain, s.authority, settings.grants)
	if err != nil {
		return nil, settings.configError(err)
	}
	below = append(below, s.mesh.ServeZtunnel(servermesh.ZtunnelEnv{
		Service: service, Policies: s.policies.Follow(), Linkerd: settings.Linkerd != nil, Domain: s.authority.Present,
	})...)
	below = append(below, service.EnrollmentService(s.machines.Enroll))
	below = append(below, service.JWTService(s.jwt))
	s.grpc = csr.NewServer(service, s.own, append(below, s.distributor.SiblingService())...)
	if err := s.openLinkerd(service); err != nil {
		return nil, settings.configError(err)
	}
	s.report = s.newReport()
	s.registry.MustRegister(healthCollector{s}, process.Expiries{
		Name: "chancery_ca_certificate_expiry_seconds", Read: s.expiries,
		Help: "Seconds until a certificate of the authority, or the server's own, expires.",
	})
	return s, nil
}

// openDistribution connects the sources of bundles, naming and policies to the agents.
func (s *Server) openDistribution(clusterNames []string) {
	c := s.settings
	s.distributor = distribution.Open(distribution.Config{
		Domain: c.domain, Authority: s.authority, Sealer: s.sealer, Issuance: s.issuance, Board: s.board,
		Log: s.log, Clusters: clusterNames,
		ActorOf: access.ActorOf, Naming: s.naming.Source(), Policies: s.policies.Follow(), Own: s.ownSerial,
		Leaf: s.ownLeaf, Profile: c.profile, Logger: s.logger, Metrics: s.registry,
		ConsumersFile: filepath.Join(c.State.Dir, "consumers.sealed"),
		Mesh:          s.mesh.Resources(),
		ReissueRate:   c.Rotation.ReissueRate,
		Siblings:      c.Siblings, SiblingsDir: c.State.Dir,
	})
	for _, cluster := range s.clusters {
		cluster.OnTerminated(s.distributor.Consumers().PodTerminated)
	}
	s.naming.OnChange(func(services ...string) {
		s.distributor.Agents().NamingChanged(services...)
		s.mesh.NamingChanged(services...)
	})
	capacity.Declare(s.registry, "policy_subscription_bytes", s.distributor.Agents().PolicyUsage)
	s.policies.ReportedBy(s.distributor.Agents().Policies, s.distributor.Agents().PolicyProblems)
}

// openNaming opens naming, policies and the mesh. It precedes the distributor, which sends their data to agents.
func (s *Server) openNaming() (err error) {
	s.notes = access.NewNotes(s.log)
	pods := clusters.PodWatches(s.clusters)
	s.naming, err = s.settings.naming.Open(naming.Env{
		Document: s.authority.Document, Domain: s.settings.domain, Aliases: s.settings.aliases,
		ActorOf: access.ActorOf, Note: s.notes.Note, Logger: s.logger, Metrics: s.registry, PodWatch: pods,
	})
	if err != nil {
		return err
	}
	c := s.settings
	mesh, proxies, err := c.linkerdPolicies()
	if err != nil {
		return err
	}
	s.policies, err = c.policies.Open(policies.Env{
		Linkerd: mesh, Proxies: proxies, MeshFiles: c.mesh.FileSources(), PodWatch: pods,
		Document: s.authority.Document, Domain: c.domain, Aliases: c.aliases, Foreign: c.federation.Domains(),
		ActorOf: access.ActorOf, Note: s.notes.Note,
		Pods: s.naming.Pods, KeysFile: c.PolicyKeys(), GoodFile: c.PolicyObjects(), Drives: s.authority.Drives,
		Own: s.own, Logger: s.logger, Metrics: s.registry,
	})
	if err != nil {
		return err
	}
	s.mesh, err = c.mesh.Open(servermesh.Env{
		GoodFile: c.meshObjects(), PolicyFiles: c.policies.Files(), PodWatch: pods,
		Naming: s.naming, Policies: s.policies.Attacher(), ActorOf: access.ActorOf, Logger: s.logger,
		Metrics:      s.registry,
		TrustDomains: func() []string { return policies.LocalDomains(s.authority.Document(), c.domain, c.aliases) },
		Webhook: webhook.Env{
			Own: s.own, Leader: s.authority.Drives, Logger: s.logger,
			Roots: func() (*trust.Bundle, error) { return s.authority.Document().Bundle(c.domain) },
		},
	})
	if err != nil {
		return err
	}
	return s.openEvents()
}

// former returns the remaining uses of a trust domain that a migration is leaving.
func (s *Server) former(from trust.Domain) []staged.Use {
	return append(append(admin.FormerUses(s.distributor.Agents().Former)(from), s.naming.Former(from)...),
		s.policies.Former(from)...)
}

// openRotation follows the distributor: a rotation relies on what replicas report as published.
func (s *Server) openRotation(byName map[string]csr.ClusterConfig) {
	c := s.settings
	s.rotation = staged.New(staged.Config{
		Domain: c.domain, Authority: s.authority, Notes: s.board.All, Changed: s.board.Changed,
		Floor: c.rotation.Readers, Propagation: c.publishing.Floor(),
		Unpublished: s.publisher.Unpublished, LeafTTL: c.profile.MaxTTL(), Typical: c.profile.DefaultTTL(),
		RootMaxAge: c.rotation.RootMaxAge, Former: s.former, Holders: c.linkerd.WatchRoots(byName),
		Blind:   func() []string { return s.distributor.Agents().NotEnforcing(time.Now()) },
		Refuses: admin.RefusesMigration(c.aliases, c.federation.Domains()), Log: s.log, Logger: s.logger,
		Metrics: s.registry, ReissueTime: s.distributor.ReissueTime, CheckFormat: s.board.CheckFormat,
	})
	s.rotations = admin.OpenRotations(admin.RotationsConfig{
		Manager: s.rotation, ActorOf: access.ActorOf, Note: s.notes.Note,
	})
}

// openFederation follows openNaming, which creates s.notes.
func (s *Server) openFederation() (err error) {
	c := s.settings
	s.openJWT()
	s.openFollowing()
	s.federation, err = serverfederation.Open(serverfederation.Config{
		Wrap: s.jwt.WithDiscovery, Followed: s.following.Fetches,
		Place: c.federation, Domain: c.domain, Aliases: c.aliases, Authority: s.authority, Log: s.log, Own: s.own,
		ActorOf: access.ActorOf, Note: s.notes.Note, Notes: s.board.All, Logger: s.logger, Metrics: s.registry,
	})
	if err == nil {
		s.distributor.Agents().OnUnknown(s.federation.Unknown)
	}
	return err
}

// rootsFile maintains roots.pem, which a new replica lacks and a rotation changes.
func (s *Server) rootsFile() admin.RootsFile {
	return admin.RootsFile{
		Path: s.settings.rootsFile(), Logger: s.logger,
		Bundle: func() (*trust.Bundle, error) { return s.authority.Document().Bundle(s.settings.domain) },
		Write:  func() error { return s.settings.WriteRoots(s.authority.Document()) },
	}
}

// openState opens store, sealing key, audit log and authority; the caller closes s on error.
func (s *Server) openState(ctx context.Context) (err error) {
	c := s.settings
	if s.store, err = c.stateStore.Open(ctx, s.logger); err != nil {
		return c.explainStore(err)
	}
	if s.sealer, err = keys.LoadSealer(c.State.SealingKey); err != nil {
		return err
	}
	if s.log, err = c.OpenAuditLog(); err != nil {
		return err
	}
	if err := s.firstLog(ctx); err != nil {
		return err
	}
	var listed authority.LogState
	if s.issuance, listed, err = OpenIssuanceLog(c.IssuanceLog, s.log, s.logger); err != nil {
		return err
	}
	s.logs = logs.New(logs.Env{
		Config: c.Logs, Audit: s.log, AuditPath: c.AuditLog, Issuance: s.issuance, StateDir: c.State.Dir,
		Profile: c.profile.Name(), MaxTTL: c.profile.MaxTTL(), Logger: s.logger, Metrics: s.registry,
	})
	if err := s.log.Append(audit.Record{
		Event: audit.Started, Detail: "server of trust domain " + c.TrustDomain,
	}); err != nil {
		return err
	}
	if s.keys, err = c.keys.Open(ctx, s.sealer, s.logger); err != nil {
		return c.configError(err)
	}
	s.authority, err = authority.Open(ctx, authority.Config{
		Domain: c.domain, Store: s.store, Sealer: s.sealer, Log: s.log, Logger: s.logger,
		Replica: c.stateStore.Replica(), Mark: c.stateStore.Mark(), Plugged: c.Issuer.plugged(), Keys: s.keys,
		KeyType: c.keys.Type(),
		RootTTL: c.lifetimes.Root, IssuerTTL: c.lifetimes.Issuer, IssuanceLog: listed, Profiles: c.Profiles(),
		Parented: c.parent != nil,
	})
	if err != nil {
		return err
	}
	s.board = board.Open(board.Config{
		Store: s.store, Sealer: s.sealer, Domain: c.domain, Replica: c.stateStore.Replica(),
		Format: document.NewestFormat(), Logger: s.logger,
	})
	if err := s.openRows(ctx); err != nil {
		return err
	}
	s.parent, err = c.parent.Open(ParentEnv{
		Domain: c.domain, Authority: s.authority, Log: s.log, Logger: s.logger, Metrics: s.registry,
		MinLife: c.profile.DefaultTTL(),
	})
	return err
}

// firstLog creates the issuance log of a replica that the document does not list as live. A listed replica already had
// a log, and its loss must be reported.
func (s *Server) firstLog(ctx context.Context) error {
	c := s.settings
	data, version, err := s.store.Load(ctx)
	if err != nil {
		return c.explainStore(err)
	}
	doc, err := authority.DecodeDocument(data, version, s.sealer)
	if err != nil {
		return err
	}
	c.InLine(doc)
	if now := doc.Present(c.domain).String(); now != c.TrustDomain {
		s.logger.Warn(
			"trustDomain in the config is not the authority's current trust domain because of a migration; the "+
				"config still works", "trustDomain", c.TrustDomain, "present", now)
	}
	made, err := FirstIssuanceLog(c.IssuanceLog, authority.Config{
		Domain: c.domain, Replica: c.stateStore.Replica(),
	}, doc)
	if made {
		s.logger.Info("issuance log created", "dir", c.IssuanceLog, "replica", c.stateStore.Replica())
	}
	return err
}

func newSampler(reg prometheus.Registerer, logger *slog.Logger) *ca.Sampler {
	found := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "chancery_ca_lint_findings_total",
		Help: "Sampled certificates that failed an RFC lint after issuance. Each one is a bug.",
	})
	reg.MustRegister(found)
	return &ca.Sampler{Logger: logger, Found: found.Inc}
}

// Registry returns where the server's metrics are registered.
func (s *Server) Registry() *prometheus.Registry { return s.registry }

// Bundle returns the roots that the server issues under.
func (s *Server) Bundle() (*trust.Bundle, error) {
	issuer, err := s.authority.Issuer()
	if err != nil {
		return nil, err
	}
	return issuer.Bundle(), nil
}

// expiries returns the expiry of each certificate that the server depends on.
func (s *Server) expiries() map[string]time.Time {
	out := s.authority.Expiries()
	if own := s.own(); own != nil {
		out["server"] = own.NotAfter()
	}
	return out
}

// ready returns nil if certificates can be issued, else what is missing.
func (s *Server) ready() error {
	if _, err := s.authority.Issuer(); err != nil {
		return s.parent.Explain(err)
	}
	own := s.own()
	if own == nil {
		return errors.New("the server has no certificate yet")
	}
	if end := own.NotAfter(); time.Now().After(end) {
		return fmt.Errorf("the server's own certificate expired at %s", text.Time(end))
	}
	for _, err := range []error{s.health.Err(s.authority.KeyName()), s.authority.Whole(),
		s.health.Err(s.authority.SecondKey()), s.authority.Err(), s.board.Err()} {
		if err != nil {
			return err
		}
	}
	for _, c := range s.clusters {
		if err := c.Blocks(); err != nil {
			return err
		}
	}
	if s.issuance != nil && s.issuance.Err() != nil {
		return s.issuance.Err()
	}
	return cmp.Or(s.log.Err(), s.logs.Err())
}

// readyToServe is like ready, but also fails while the server is draining.
func (s *Server) readyToServe() error {
	if s.grpc.Stopping() {
		return errors.New("the server is stopping")
	}
	return s.ready()
}

// Listen opens the two addresses and the admin socket, so that one in use is an error before anything runs.
func (s *Server) Listen() (listen, metrics net.Addr, err error) {
	if s.listener, err = process.Listen("listen", s.settings.Listen); err != nil {
		return nil, nil, s.settings.configError(err)
	}
	if s.metrics, err = process.Listen("metrics", s.settings.Metrics); err != nil {
		return nil, nil, s.settings.configError(err)
	}
	if s.admin, err = access.Listen(s.settings.AdminSocket()); err != nil {
		return nil, nil, err
	}
	if s.access.listener, err = remote.Listen(s.settings.remote); err != nil {
		return nil, nil, s.settings.configError(err)
	}
	if err := errors.Join(
		s.federation.Listen(), s.policies.Listen(), s.proxies.Listen(), s.mesh.Injection().Listen(), s.jwt.Listen(),
	); err != nil {
		return nil, nil, s.settings.configError(err)
	}
	return s.listener.Addr(), s.metrics.Addr(), nil
}

// Run serves on the listeners until stopCtx is canceled. It calls started, if not nil, when the server first becomes
// ready. During shutdown /readyz fails, and everything that requests need keeps running until the last one is answered.
func (s *Server) Run(stopCtx context.Context, started func()) error {
	rest, answered := context.WithCancel(context.WithoutCancel(stopCtx))
	defer answered()
	g, ctx := errgroup.WithContext(rest)
	serving, stop := context.WithCancel(ctx) // until told to stop, or until something else fails
	defer stop()
	defer context.AfterFunc(stopCtx, stop)()
	g.Go(func() error { return s.authority.Run(ctx) })
	g.Go(func() error { return s.logs.Run(ctx) })
	g.Go(func() error { return s.board.Run(ctx) })
	g.Go(func() error { return s.rotation.Run(ctx) })
	g.Go(func() error { return s.rootsFile().Run(ctx) })
	g.Go(func() error { return s.replicas.Run(ctx) })
	g.Go(func() error { return s.federation.Run(ctx) })
	g.Go(func() error { return s.following.Run(ctx) })
	g.Go(func() error { return s.rows.Run(ctx) })
	g.Go(func() error { return s.machines.Run(ctx) })
	g.Go(func() error { return s.jwt.Run(ctx) })
	g.Go(func() error { return s.fleet.Run(ctx) })
	g.Go(func() error {
		return s.store.Watch(ctx, func() {
			s.authority.Wake()
			s.board.Wake()
		})
	})
	g.Go(func() error { return s.parent.Run(ctx) })
	g.Go(func() error { return s.signer.Run(ctx) })
	g.Go(func() error { return s.publisher.Run(ctx) })
	g.Go(func() error { return s.health.Run(ctx) })
	g.Go(func() error { return s.sampler.Run(ctx) })
	if s.issuance != nil {
		g.Go(func() error { return s.issuance.Run(ctx) })
	}
	g.Go(func() error { return s.distributor.Run(ctx) })
	g.Go(func() error { return s.naming.Run(ctx) })
	g.Go(func() error { return s.policies.Run(ctx) })
	g.Go(func() error { return s.mesh.Run(ctx) })
	for _, r := range s.events {
		g.Go(func() error { return r.Run(ctx) })
	}
	g.Go(func() error {
		s.parent.Wait(ctx, s.authority)
		return s.keeper.Run(ctx)
	})
	for _, c := range s.clusters {
		g.Go(func() error { return c.Run(ctx) })
	}
	g.Go(func() error { return process.HTTP{Metrics: s.registry, Ready: s.readyToServe}.Run(ctx, s.metrics) })
	service := s.service() // one for both listeners, so that they share its limits
	g.Go(func() error { return access.Serve(ctx, s.admin, service, s.access.guard.Options()...) })
	g.Go(func() error { return s.access.listener.Serve(ctx, service, s.access.guard, s.adminCertificate) })
	g.Go(func() error { return ReopenAuditLog(ctx, s.log, s.logger) })
	go RetryAuditLog(ctx, s.log, s.logger) // not waited for: a write to a hung disk never returns
	g.Go(func() error { return s.watchReady(serving, started) })
	g.Go(func() error {
		defer answered()
		listeners, serving := errgroup.WithContext(serving)
		listeners.Go(func() error { return s.grpc.Run(serving, s.listener) })
		listeners.Go(func() error { return s.proxies.Run(serving) })
		return listeners.Wait()
	})
	return g.Wait()
}

// watchReady keeps gRPC health in step with readiness and writes the address file.
func (s *Server) watchReady(ctx context.Context, started func()) error {
	addrs := fmt.Sprintf("%s%s%s%slisten=%s\nmetrics=%s\n", s.federation.AddrLine(), s.policies.AddrLine(),
		s.mesh.Injection().AddrLine(), s.proxies.AddrLine(), s.listener.Addr(), s.metrics.Addr())
	if err := process.WriteAddrFile(s.settings.AddrFile, s.access.listener.AddrLine()+s.jwt.AddrLine()+addrs); err != nil {
		return err
	}
	WatchReadiness(ctx, ReadinessConfig{
		Ready: s.ready, Clusters: s.clusters, Logger: s.logger, Started: started,
		Where: []any{"listen", s.listener.Addr().String(), "metrics", s.metrics.Addr().String()},
		Set: func(ready bool) {
			s.grpc.SetReady(ready)
			s.wasReady.Store(ready || s.wasReady.Load())
		},
	})
	return nil
}

// Close releases what Open and Listen opened. It works on a partly opened server.
func (s *Server) Close() {
	for _, l := range []net.Listener{s.listener, s.metrics, s.admin} {
		if l != nil {
			l.Close()
		}
	}
	s.access.listener.Close()
	s.federation.Close()
	s.jwt.Close()
	s.policies.Close()
	s.mesh.Injection().Close()
	s.proxies.Close()
	if s.log != nil {
		s.log.Close()
	}
	if s.issuance != nil { // after the log that it mirrors
		if err := s.issuance.Close(); err != nil {
			s.logger.Error("cannot close the issuance log; the next start adds its last entries to the tree",
				"reason", err.Error())
		}
	}
	if s.keys != nil {
		if err := s.keys.Close(); err != nil {
			s.logger.Warn("cannot close the key store", "reason", err.Error())
		}
	}
	if s.store != nil {
		s.store.Close()
	}
}
