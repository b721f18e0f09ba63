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

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/agent/jwtsvid"
	"github.com/chancery-project/chancery/internal/mesh/ads"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
)

// Credentials are what an agent needs for its first call to a server.
type Credentials struct {
	Roots func() ([]*x509.Certificate, error)   // verify the server
	Token func(context.Context) (string, error) // authenticates the agent
}

// assembly is an agent without its socket and its metrics endpoint.
type assembly struct {
	mode         mode
	table        *consumers.Table
	client       *client.Metrics
	programs     *programs
	server       *sds.Server
	proxies      *ads.Server
	serveBrokers func(context.Context) error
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
	a := &assembly{table: table, client: client.NewMetrics(reg), programs: newPrograms(table)}
	named := client.OpenNaming(client.NamingConfig{File: s.Bundle + suffixNaming, Logger: logger})
	destinations := newMeshTable(logger)
	reports := &reporter{table: table, streams: a.streams}
	config := KeeperConfig{
		Client: client.Config{
			Servers: s.Addresses(), Domain: s.domain, Cluster: s.Cluster, ID: s.id, TTL: s.ttl,
			Roots: c.Roots, RootsAt: "serverRoots, " + s.ServerRoots, Token: c.Token,
			Metrics: a.client, Anchor: pinned, Naming: named, Mesh: destinations,
			Foreign: client.OpenFederation(client.FederationConfig{
				File: s.Bundle + suffixFederation, Anchor: pinned, Logger: logger,
			}),
		},
		Logger: logger, Observe: CountRenewals(reg), Table: table,
		NotEnforcing: func() []string {
			streams := a.streams()
			return slices.Concat(a.proxies.Complaints(), unreadableFiles(streams), NotEnforcing(streams))
		},
		Streams: a.streams, report: reports.report, programs: a.programs,
	}
	config.EnableJWT(jwtsvid.NewCache(reg), s.Bundle+suffixJWT)
	a.mode, err = s.newMode(config, reg)
	if err != nil {
		return nil, err
	}
	a.programs.workloads = a.mode.workloads
	reports.mode = a.mode

	serving := sds.Config{
		Files: s.Files, Logger: logger, Metrics: sds.NewMetrics(reg), Services: services{named, s.naming},
		Consumers: func(sds.Peer) *consumers.Table { return table },
	}
	a.mode.configure(&serving)
	serving.Attest = reports.refusals.recording(serving.Attest)
	a.proxies = s.addADS(&serving, a.mode, destinations, reg, logger)
	a.server, err = sds.NewServer(serving)
	if err != nil {
		return nil, s.configError(err)
	}
	a.serveBrokers, err = s.listenForBrokers(a.mode, a.server, reg, config)
	if err != nil {
		return nil, s.configError(err)
	}
	declareLimits(reg, table, named, a.server)
	reg.MustRegister(Expiries(a.mode.keepers)...)
	reg.MustRegister(append(Evidence(a.mode.keepers), healthCollector{a.mode}, a.programs)...)
	return a, nil
}

func (a *assembly) streams() []sds.StreamStatus { return a.server.Streams() }

// serve keeps the agent's SVIDs up to date and serves them on l, until ctx is canceled.
func (a *assembly) serve(ctx context.Context, l net.Listener) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return a.mode.run(ctx) })
	g.Go(func() error { a.proxies.Run(ctx); return nil })
	g.Go(func() error { return a.programs.run(ctx) })
	g.Go(func() error { return a.server.Run(ctx, l) })
	g.Go(func() error { return a.serveBrokers(ctx) })
	return g.Wait()
}

func (s *Settings) newMode(c KeeperConfig, reg prometheus.Registerer) (mode, error) {
	cache, err := openCache(s.Cache, c.Logger)
	if err != nil {
		return nil, s.configError(err)
	}
	if s.Node != nil {
		return newNode(s, c, cache, reg)
	}
	if s.Machine != nil {
		return newMachine(s, c, cache, reg)
	}
	return newSidecar(s, c, cache, reg)
}

// open loads the state that persists across restarts.
func (s *Settings) open(logger *slog.Logger) (*consumers.Table, *client.Anchor, error) {
	kept, err := client.OpenAnchor(client.AnchorConfig{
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
