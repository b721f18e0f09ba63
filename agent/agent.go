package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
)

// startTimeout is how long an agent lets systemd wait for its readiness. Without a server it still serves the SVIDs
// that it has cached, so its unit must not fail.
const startTimeout = 10 * time.Second

// mode is the part of an agent that differs between the modes: a *sidecar, a *node or a *machine.
type mode interface {
	// offer sets the mode's field of the extensions' host. It is the only method that may be called before open.
	offer(*Host)
	// open creates the client and the cache.
	open(modeConfig) error
	// attest identifies a caller of the socket, and returns the source of what it may see.
	attest(context.Context, socket.Peer) (sds.Source, error)
	// configure adds what the socket must learn about its callers.
	configure(*sds.Config)
	// revocationOf returns a function that reports whether a caller's identity is revoked, until ctx is canceled.
	revocationOf(context.Context, socket.Peer) func() bool
	// managers returns the managers of the agent's identities.
	managers() []*IdentityManager
	// workloads returns each identity with the listeners that its pod or registration declares.
	workloads() []workload
	// ready returns why the agent has no SVIDs for its workloads, or nil.
	ready() error
	// pages are plain-text pages of the metrics endpoint, by path.
	pages() map[string]func() string
	// describe adds a workload's identities to a report. podUID is for node mode.
	describe(podUID string, _ *adminv1.AgentReport)
	// run restores the cached SVIDs, and keeps them and the Sync stream up to date until ctx is canceled.
	run(context.Context) error
}

// modeConfig is what a mode needs to open.
type modeConfig struct {
	settings   *Settings
	identities IdentityConfig
	metrics    prometheus.Registerer
	status     agentStatus
	extensions extensionParts
}

// Serve runs an agent as the main job of this process, until ctx is canceled.
func Serve(ctx context.Context, s *Settings, logger *slog.Logger) error {
	boundGarbage(ctx, s.Node != nil)
	return Run(ctx, s, logger)
}

// Run runs an agent until ctx is canceled. Unlike Serve, it does not change the process's garbage collection.
func Run(ctx context.Context, s *Settings, logger *slog.Logger) error {
	if s.Machine != nil {
		if _, err := s.LoadEnrollment(); err != nil {
			return err
		}
	}
	registry := process.NewRegistry()
	process.DeclareMemory(registry)
	defer ownFiles(&s.Config).Close() // also after a failed start

	metrics, l, err := listen(s) // the socket's lock also protects the files opened below
	if err != nil {
		return err
	}
	defer func() { metrics.Close(); l.Close() }()
	files := Credentials{Roots: client.RootsFile(s.ServerRoots), Token: client.TokenFile(s.TokenFile)}
	a, err := assemble(Host{Settings: s, Metrics: registry, Logger: logger}, files)
	if err != nil {
		return err
	}
	defer a.table.Close()
	defer ownFiles(&s.Config).Close() // while the table is locked
	a.socketReady = l.ready
	d := &daemon{assembly: a, socket: l, metrics: metrics, registry: registry, logger: logger}
	a.components = append(a.components, d.keepSocket, d.serveMetrics, d.reportFindings, d.notifySystemd)
	a.exportOutdated(registry)
	if s.doctor != nil {
		findings := health.NewGauge(d.examine, logger)
		registry.MustRegister(findings)
		a.components = append(a.components, findings.Run)
	}
	logger.Info("agent is serving",
		"socket", s.Socket, "metrics", metrics.Addr().String(), "spiffe_id", s.Identity, "node_mode", s.Node != nil,
		"machine_mode", s.Machine != nil)
	defer process.LogStopping(ctx, logger)()
	return a.serve(ctx, l)
}

// daemon adds to an assembly the parts that an embedded agent lacks: a socket of its own, the metrics endpoint and the
// findings.
type daemon struct {
	*assembly
	socket   *keptSocket
	metrics  net.Listener
	registry *prometheus.Registry
	logger   *slog.Logger
}

func (d *daemon) ready() error { return cmp.Or(d.socket.ready(), d.assembly.ready()) }

func (d *daemon) keepSocket(ctx context.Context) error { return d.socket.run(ctx, d.logger) }

func (d *daemon) serveMetrics(ctx context.Context) error {
	pages := d.mode.pages()
	for _, x := range d.extensions {
		maps.Copy(pages, x.Pages)
	}
	return process.HTTP{Metrics: d.registry, Ready: d.ready, Texts: pages}.Run(ctx, d.metrics)
}

func (d *daemon) notifySystemd(ctx context.Context) error {
	process.NotifyWhenReady(ctx, d.ready, startTimeout, d.logger)
	return nil
}

// listen opens the metrics listener and the socket, and writes the address file. A fault of the disk is not an error,
// because the agent can serve without its files.
func listen(s *Settings) (metrics net.Listener, workloads *keptSocket, err error) {
	defer func() {
		if err != nil && metrics != nil {
			metrics.Close()
		}
		if err != nil && workloads != nil {
			workloads.Close()
		}
	}()
	if metrics, err = process.Listen("metrics", s.Metrics); err != nil {
		return nil, nil, s.configError(err)
	}
	lock := s.Socket + ".lock"
	if s.Node != nil {
		lock = filepath.Join(s.Node.StateDir, "socket.lock")
		for _, dir := range stateDirs(s.Node, s.uses) {
			err := durable.Bounded(dir, func() error { return sys.MkdirAll(dir, 0o700) })
			if err != nil && !durable.Faulty(err) {
				return metrics, nil, s.configError(fmt.Errorf("node.stateDir: %w", err))
			}
		}
	}
	if s.Machine != nil {
		lock = filepath.Join(s.Machine.StateDir, "socket.lock")
	}
	if workloads, err = keepSocket(s.Socket, lock); err != nil {
		return metrics, nil, s.configError(fmt.Errorf("socket: %w", err))
	}
	workloads.aliases = s.SocketAliases
	if err := workloads.link(); err != nil {
		return metrics, workloads, s.configError(fmt.Errorf("socketAliases: %w", err))
	}
	addresses := fmt.Sprintf("metrics=%s\n", metrics.Addr())
	if s.AddrFile != "" {
		err = durable.Bounded(s.AddrFile, func() error { return process.WriteAddrFile(s.AddrFile, addresses) })
	}
	if durable.Faulty(err) {
		err = nil
	}
	return metrics, workloads, err
}
