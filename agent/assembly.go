package agent

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/agent/jwtsvid"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/process"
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
	extensions    extensionParts
	table         *consumers.Table // the processes that have received SVIDs
	clientMetrics *client.Metrics
	programs      *programs
	server        *sds.Server  // serves the socket
	socketReady   func() error // returns why workloads cannot connect
	refusals      refusalLog
	components    []Component // all that runs beside the server
}

// agentStatus is what a Sync stream reports about the agent as a whole. It is an *assembly.
type agentStatus interface {
	// report answers a server's query about a workload.
	report(podUID string) []byte
	// notEnforcing returns the notices about clients that do not apply all that they were sent.
	notEnforcing() []string
	// streams returns the open streams of the socket.
	streams() []sds.StreamStatus
	// addEvidence adds the programs and the workloads to a report. generation is the agent's lowest.
	addEvidence(_ *chanceryv1.ConsumersState, generation uint64)
}

// assemble opens the agent's files and connects its parts. It completes the host, which has the settings, the metrics
// and the logger. The caller must close the result's table.
func assemble(host Host, c Credentials) (_ *assembly, err error) {
	s := host.Settings
	reg := host.Metrics
	table, pinned, err := openState(s, host.Logger)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			table.Close()
		}
	}()
	config := newIdentityConfig(host, c, pinned, table)
	naming := config.Client.Naming
	a := &assembly{
		settings: s, mode: newMode(s), table: table, clientMetrics: config.Client.Metrics,
		socketReady: func() error { return nil },
	}
	host.Closures = config.Client.Closures
	host.Attest = a.attest
	host.UnlessRevoked = a.unlessRevoked
	a.mode.offer(&host)
	a.extensions, err = openExtensions(s.openers, host)
	if err != nil {
		return nil, err
	}
	a.programs = newPrograms(table, a.mode.workloads, a.extensions)
	if m, ok := a.mode.(*machine); ok {
		a.programs.need = m.needPath
	}
	a.components = []Component{
		// What comes from a server: SVIDs, roots, CRLs and secure naming.
		a.mode.run, naming.Run,
		// The evidence for rotations.
		table.Run, a.programs.run, a.checkDelivery,
	}
	serving := sds.Config{
		Files: s.Files, Logger: host.Logger, Services: services{naming, s.naming},
		Attest: a.attest, Consumers: table, FederateROOTCA: s.FederateROOTCA,
	}
	for _, x := range a.extensions {
		config.Client.Extensions = append(config.Client.Extensions, x.Sync...)
		serving.Also = append(serving.Also, x.Services...)
		a.components = append(a.components, x.Components...)
	}
	if err := a.mode.open(modeConfig{s, config, reg, a, a.extensions}); err != nil {
		return nil, err
	}

	serving.Metrics = sds.NewMetrics(reg)
	a.mode.configure(&serving)
	a.server, err = sds.NewServer(serving)
	if err != nil {
		return nil, s.configError(err)
	}
	if s.Broker != nil {
		brokers, err := listenForBrokers(s, a.mode, a.server, reg, config)
		if err != nil {
			return nil, s.configError(err)
		}
		a.components = append(a.components, brokers.run)
	}
	declareLimits(reg, table, naming, a.server)
	reg.MustRegister(Expiries(a.mode.managers)...)
	reg.MustRegister(append(Evidence(a.mode.managers), healthCollector{a.ready, a.mode.managers}, a.programs)...)
	return a, nil
}

// newIdentityConfig opens the caches of what servers send, and returns the config that all identities share.
func newIdentityConfig(host Host, c Credentials, pinned *client.PinnedTrust, table *consumers.Table) IdentityConfig {
	s := host.Settings
	logger := host.Logger
	metrics := client.NewMetrics(host.Metrics)
	metrics.SetSelfReport(process.Release(), nil)
	naming := client.OpenNaming(client.NamingConfig{File: s.Bundle + suffixNaming, Logger: logger})
	jwtKeys := jwtsvid.OpenBundles(s.Bundle+suffixJWT, pinned.Key, logger)
	revocations := new(closures.Tracker)
	return IdentityConfig{
		Client: client.Config{
			Servers: s.Addresses(), Domain: s.domain, Cluster: s.Cluster, ID: s.id, TTL: s.ttl,
			Roots: c.Roots, RootsAt: "serverRoots, " + s.ServerRoots, Token: c.Token,
			Metrics: metrics, PinnedTrust: pinned, Naming: naming, Closures: revocations, JWT: jwtKeys,
			Federation: client.OpenFederation(client.FederationConfig{
				File: s.Bundle + suffixFederation, Anchor: pinned, Logger: logger,
			}),
		},
		Logger: logger, Observe: CountRenewals(host.Metrics), Table: table,
		jwt: &jwtsvid.Config{Cache: jwtsvid.NewCache(host.Metrics), Bundles: jwtKeys, Revocations: revocations},
	}
}

// attest identifies a caller of the socket, and records a refusal for `chancery why`.
func (a *assembly) attest(ctx context.Context, peer socket.Peer) (sds.Source, error) {
	source, err := a.mode.attest(ctx, peer)
	if err != nil && ctx.Err() == nil {
		a.refusals.add(peer, err)
	}
	return source, err
}

// unlessRevoked implements Host.UnlessRevoked.
func (a *assembly) unlessRevoked(ctx context.Context, peer socket.Peer, source sds.Source) sds.Source {
	return unlessRevoked(a.mode.revocationOf(ctx, peer), source)
}

// ready returns why the agent cannot serve its workloads, or nil.
func (a *assembly) ready() error { return cmp.Or(a.mode.ready(), a.extensions.ready()) }

func (a *assembly) streams() []sds.StreamStatus { return a.server.Streams.Status() }

func (a *assembly) notEnforcing() []string {
	streams := a.streams()
	return slices.Concat(a.extensions.notices(streams), shortCRLs(streams), a.writersThatNeedID(),
		NotEnforcing(streams))
}

func (a *assembly) addEvidence(s *chanceryv1.ConsumersState, generation uint64) {
	s.Programs = a.programs.report(generation)
	s.Workloads, _ = a.deliveries()
}

// newMode returns the mode that the settings select. It is not open yet.
func newMode(s *Settings) mode {
	if s.Node != nil {
		return newNode(s)
	}
	if s.Machine != nil {
		return newMachine(s)
	}
	return newSidecar(s)
}

// openState loads the state that persists across restarts: the consumer table, and the pinned bundle key with the
// latest bundle.
func openState(s *Settings, logger *slog.Logger) (*consumers.Table, *client.PinnedTrust, error) {
	pinned := client.OpenPinnedTrust(client.PinnedTrustConfig{
		File: s.Bundle, Domain: s.domain, Logger: logger, RootsFile: s.ServerRoots, UpdateRoots: s.Machine != nil,
	})
	table, err := consumers.Open(consumers.Config{File: s.Consumers, Logger: logger})
	if err != nil {
		return nil, nil, s.configError(fmt.Errorf("consumers: %w", err))
	}
	return table, pinned, nil
}

// runAll runs components concurrently, and waits for all. The first error cancels the others.
func runAll(ctx context.Context, all ...Component) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range all {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}

// serve runs the agent, with l as its socket, until ctx is canceled.
func (a *assembly) serve(ctx context.Context, l net.Listener) error {
	serveSocket := func(ctx context.Context) error { return a.server.Run(ctx, l) }
	return runAll(ctx, append(a.components, serveSocket)...)
}
