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

// assembly is an agent without its socket and its metrics endpoint.
type assembly struct {
	mode          mode
	table         *consumers.Table
	clientMetrics *client.Metrics
	programs      *programs
	server        *sds.Server
	proxies       *ads.Server
	brokers       *brokerEndpoint // nil if none is configured
	refusals      refusalLog
	delivery      deliveryWatch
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
	a := &assembly{table: table, clientMetrics: client.NewMetrics(reg)}
	a.clientMetrics.SetSelfReport(process.Release(), nil)
	a.programs = newPrograms(table, a)
	named := client.OpenNaming(client.NamingConfig{File: s.Bundle + suffixNaming, Logger: logger})
	destinations := newMeshTable(logger)
	config := IdentityConfig{
		Client: client.Config{
			Servers: s.Addresses(), Domain: s.domain, Cluster: s.Cluster, ID: s.id, TTL: s.ttl,
			Roots: c.Roots, RootsAt: "serverRoots, " + s.ServerRoots, Token: c.Token,
			Metrics: a.clientMetrics, PinnedTrust: pinned, Naming: named, Mesh: destinations,
			Closures: new(closures.Tracker),
			Federation: client.OpenFederation(client.FederationConfig{
				File: s.Bundle + suffixFederation, Anchor: pinned, Logger: logger,
			}),
		},
		Logger: logger, Observe: CountRenewals(reg), Table: table,
		NotEnforcing: a.notEnforcing, Streams: a.streams, agent: a, programs: a.programs,
	}
	config.EnableJWT(jwtsvid.NewCache(reg), s.Bundle+suffixJWT)
	a.mode, err = s.newMode(config, reg)
	if err != nil {
		return nil, err
	}

	serving := sds.Config{
		Files: s.Files, Logger: logger, Metrics: sds.NewMetrics(reg), Services: services{named, s.naming},
		Attest: a.attest, Consumers: func(socket.Peer) *consumers.Table { return table },
		FederateROOTCA: s.FederateROOTCA,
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
	a.delivery = deliveryWatch{files: s.ownFiles(), agent: a, socket: func() error { return nil }}
	declareLimits(reg, table, named, a.server)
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

// notEnforcing returns the notices about proxies that do not apply all that they were sent.
func (a *assembly) notEnforcing() []string {
	streams := a.streams()
	return slices.Concat(a.proxies.Complaints(), unreadableFiles(streams), shortCRLs(streams), NotEnforcing(streams),
		a.proxies.NotClosing())
}

func (a *assembly) streams() []sds.StreamStatus { return a.server.Streams() }

// serve keeps the agent's SVIDs up to date and serves them on l, until ctx is canceled.
func (a *assembly) serve(ctx context.Context, l net.Listener) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return a.mode.run(ctx) })
	g.Go(func() error { a.proxies.Run(ctx); return nil })
	g.Go(func() error { a.delivery.run(ctx, a.programs); return nil })
	g.Go(func() error { return a.programs.run(ctx) })
	g.Go(func() error { return a.server.Run(ctx, l) })
	if a.brokers != nil {
		g.Go(func() error { return a.brokers.server.Run(ctx, a.brokers.socket) })
	}
	return g.Wait()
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

// open loads the state that persists across restarts.
func (s *Settings) open(logger *slog.Logger) (*consumers.Table, *client.PinnedTrust, error) {
	kept, err := client.OpenPinnedTrust(client.PinnedTrustConfig{
		File: s.Bundle, Domain: s.domain, Logger: logger, RootsFile: s.ServerRoots,
	})
	if err != nil {
		return nil, nil, s.configError(fmt.Errorf("bundle: %w", err))
	}
	table, err := consumers.Open(consumers.Config{File: s.Consumers, Logger: logger})
	if err != nil {
		return nil, nil, s.configError(fmt.Errorf("consumers: %w", err))
	}
	return table, kept, nil
}
