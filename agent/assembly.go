package agent

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/agent/jwtsvid"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
)

// Credentials are what an agent needs for its first call to a server.
type Credentials struct {
	Roots func() ([]*x509.Certificate, error)   // verify the server
	Token func(context.Context) (string, error) // authenticates the agent
}

// assembly holds the parts of an agent, wired together. An embedded agent and one with its own process both have one.
type assembly struct {
	settings      *Settings
	mode          mode
	naming        *client.NamingTable // the identities that may serve each service
	table         *consumers.Table    // the processes that have received SVIDs
	clientMetrics *client.Metrics
	programs      *programs
	server        *sds.Server     // serves the socket
	proxies       *ads.Server     // serves the proxies' configuration
	brokers       *brokerEndpoint // nil if none is configured
	refusals      refusalLog
	daemon        *daemon // nil if the agent is embedded
}

// assemble opens the agent's files and connects its parts. The caller must close the result's table.
func (s *Settings) assemble(c Credentials, reg prometheus.Registerer, logger *slog.Logger) (_ *assembly, err error) {
	table, pinned, err := s.open(logger)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			table.Close()
		}
	}()
	a := &assembly{settings: s, table: table, clientMetrics: client.NewMetrics(reg)}
	a.clientMetrics.SetSelfReport(process.Release(), nil)
	a.programs = newPrograms(a)
	a.naming = client.OpenNaming(client.NamingConfig{File: s.Bundle + suffixNaming, Logger: logger})
	destinations := newMeshTable(logger)
	jwtKeys := jwtsvid.OpenBundles(s.Bundle+suffixJWT, pinned.Key, logger)
	config := IdentityConfig{
		Client: client.Config{
			Servers: s.Addresses(), Domain: s.domain, Cluster: s.Cluster, ID: s.id, TTL: s.ttl,
			Roots: c.Roots, RootsAt: "serverRoots, " + s.ServerRoots, Token: c.Token,
			Metrics: a.clientMetrics, PinnedTrust: pinned, Naming: a.naming, Mesh: destinations,
			Closures: new(closures.Tracker), JWT: jwtKeys,
			Federation: client.OpenFederation(client.FederationConfig{
				File: s.Bundle + suffixFederation, Anchor: pinned, Logger: logger,
			}),
		},
		Logger: logger, Observe: CountRenewals(reg), Table: table, agent: a, programs: a.programs,
		jwt: &jwtsvid.Config{Cache: jwtsvid.NewCache(reg), Bundles: jwtKeys},
	}
	a.mode, err = s.newMode(config, reg)
	if err != nil {
		return nil, err
	}

	serving := sds.Config{
		Files: s.Files, Logger: logger, Metrics: sds.NewMetrics(reg), Services: services{a.naming, s.naming},
		Attest: a.attest, Consumers: table, FederateROOTCA: s.FederateROOTCA,
	}
	a.mode.configure(&serving)
	a.proxies = s.addADS(&serving, a.mode, destinations, config.Client.Closures, reg, logger)
	a.server, err = sds.NewServer(serving)
	if err != nil {
		return nil, s.configError(err)
	}
	a.brokers, err = s.listenForBrokers(a.mode, a.server, reg, config)
	if err != nil {
		return nil, s.configError(err)
	}
	declareLimits(reg, table, a.naming, a.server)
	reg.MustRegister(Expiries(a.mode.managers)...)
	reg.MustRegister(append(Evidence(a.mode.managers), healthCollector{a.mode}, a.programs)...)
	return a, nil
}

// attest identifies a caller of the socket, and records a refusal for `chancery why`.
func (a *assembly) attest(ctx context.Context, peer socket.Peer) (sds.Source, error) {
	source, err := a.mode.attest(ctx, peer)
	if err != nil && ctx.Err() == nil {
		a.refusals.add(peer, err)
	}
	return source, err
}

// notEnforcing returns the notices about proxies that do not apply all that they were sent. a may be nil.
func (a *assembly) notEnforcing() []string {
	if a == nil {
		return nil
	}
	streams := a.server.Streams()
	return slices.Concat(a.proxies.Refusals(), a.proxies.Complaints(), unreadableFiles(streams), shortCRLs(streams),
		a.writersThatNeedID(), NotEnforcing(streams))
}

func (s *Settings) newMode(c IdentityConfig, reg prometheus.Registerer) (mode, error) {
	if s.Node != nil {
		return newNode(s, c, reg)
	}
	if s.Machine != nil {
		return newMachine(s, c, reg)
	}
	return newSidecar(s, c, reg)
}

// open loads the state that persists across restarts: the consumer table, and the pinned bundle key with the latest
// bundle.
func (s *Settings) open(logger *slog.Logger) (*consumers.Table, *client.PinnedTrust, error) {
	pinned := client.OpenPinnedTrust(client.PinnedTrustConfig{
		File: s.Bundle, Domain: s.domain, Logger: logger, RootsFile: s.ServerRoots, UpdateRoots: s.Machine != nil,
	})
	table, err := consumers.Open(consumers.Config{File: s.Consumers, Logger: logger})
	if err != nil {
		return nil, nil, s.configError(fmt.Errorf("consumers: %w", err))
	}
	return table, pinned, nil
}

// component runs until ctx is canceled. An error stops the agent.
type component = func(context.Context) error

// runAll runs components concurrently, and waits for all. The first error cancels the others.
func runAll(ctx context.Context, all ...component) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range all {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}

// serve runs the agent, with l as its socket, until ctx is canceled.
func (a *assembly) serve(ctx context.Context, l net.Listener) error {
	serveSocket := func(ctx context.Context) error { return a.server.Run(ctx, l) }
	serveProxies := func(ctx context.Context) error { a.proxies.Run(ctx); return nil }
	all := []component{
		// What comes from a server: SVIDs, roots, CRLs, policies and secure naming.
		a.mode.run, a.naming.Run,
		// What workloads are served.
		serveSocket, serveProxies, a.serveBrokers,
		// The evidence for rotations.
		a.table.Run, a.programs.run, a.checkDelivery,
	}
	if d := a.daemon; d != nil {
		all = append(all, d.keepSocket, d.serveMetrics, d.exportFindings, d.reportFindings, d.notifySystemd)
	}
	return runAll(ctx, all...)
}

func (a *assembly) serveBrokers(ctx context.Context) error {
	if a.brokers == nil {
		return nil
	}
	return a.brokers.server.Run(ctx, a.brokers.socket)
}
