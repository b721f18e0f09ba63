package sds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
)

// drainTimeout limits how long clients that do not read can delay the return of Run.
const drainTimeout = 5 * time.Second

// Config configures a Server.
type Config struct {
	// Attest identifies callers. Required. The agent passes assembly.attest, in agent/assembly.go.
	Attest Attest

	// Files lists the directories that file-cert: and file-root: names may refer to. Every caller that Attest accepts
	// can read the keys in them, unless View.Pod restricts it. If it is empty, such names are unknown.
	Files []string

	// Consumers records a caller before it gets an SVID. Optional.
	Consumers *consumers.Table

	// Services is notified of subscriptions to service: names; see View.LoadsNaming. Optional.
	Services Services

	// Pods attributes connections to pods, in node mode. Optional.
	Pods *socket.Pods

	// Executables enables Peer.SameExecutable.
	Executables bool

	// Withdraws must be set if a view can have Withdrawn.
	Withdraws bool

	// FederateROOTCA answers NameRoots like NameAll, except to the proxies that Chancery configures.
	FederateROOTCA bool

	// Also lists other gRPC services to serve on the socket. Each must authorize its own callers.
	Also []Service

	Logger  *slog.Logger // nil: nothing is logged
	Metrics *Metrics     // nil: nothing is counted
}

// Service is an additional gRPC service on the socket.
type Service interface{ Register(grpc.ServiceRegistrar) }

// Server serves views on a socket. It is safe for concurrent use.
type Server struct {
	Streams *StreamSet
	Files   *FileWatcher
	Volumes *VolumeReports
	Writers *UnpinnedWriters

	cfg       Config
	attestor  *attestor
	secrets   *secretService
	workloads *workloadService
	delivery  *deliveryService
	ran       chan struct{} // full once Run has been called
}

// NewServer returns a server that does nothing until Run.
func NewServer(cfg Config) (*Server, error) {
	if cfg.Attest == nil {
		return nil, errors.New("sds server: Attest is missing")
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Metrics == nil {
		cfg.Metrics = NewMetrics(nil)
	}
	f, err := NewFileWatcher(FileWatcherConfig{Dirs: cfg.Files, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	s := &Server{
		Streams: newStreamSet(&subscriptionConfig{
			watches: podWatches{watches: Subscriptions{Files: f, Services: cfg.Services, Logger: cfg.Logger}},
			files:   f, consumers: cfg.Consumers, federateROOTCA: cfg.FederateROOTCA,
			metrics: cfg.Metrics, logger: cfg.Logger,
		}),
		Files:   f,
		Volumes: &VolumeReports{onNode: cfg.Pods != nil, started: time.Now()},
		Writers: new(UnpinnedWriters),
		cfg:     cfg,
		ran:     make(chan struct{}, 1),
	}
	s.attestor = &attestor{identify: cfg.Attest, unpinned: s.Writers, metrics: cfg.Metrics, logger: cfg.Logger}
	s.secrets = &secretService{
		attestor: s.attestor, streams: s.Streams, resolver: secretResolver{logger: cfg.Logger},
		withholder: withholder{s.Streams.siblings}, withdraws: cfg.Withdraws, metrics: cfg.Metrics,
	}
	sent := new(receipts)
	s.workloads = &workloadService{attestor: s.attestor, streams: s.Streams, receipts: sent, metrics: cfg.Metrics}
	s.delivery = &deliveryService{receipts: sent, volumes: s.Volumes, consumers: cfg.Consumers}
	return s, nil
}

// Run serves on ln, which must be a Unix socket (see Listen), until ctx is canceled or the listener fails. It closes
// ln. On shutdown clients get Unavailable, which makes them reconnect. Run can be called only once.
func (s *Server) Run(ctx context.Context, ln net.Listener) error {
	return s.serve(ctx, ln, socket.Credentials{Limit: socket.NewLimit(), Pods: s.cfg.Pods, Executables: s.cfg.Executables})
}

// serve is Run with the given credentials.
func (s *Server) serve(ctx context.Context, ln net.Listener, creds credentials.TransportCredentials) error {
	select {
	case s.ran <- struct{}{}:
	default:
		return errors.New("sds server: Run called twice")
	}
	g, h := s.newGRPC(creds)
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.Files.Run(ctx) })
	wg.Go(func() { s.Streams.watchFiles(ctx) })
	wg.Go(func() {
		<-ctx.Done()
		h.Shutdown()
		s.drain(g)
	})
	err := g.Serve(socket.Bounded(ln))
	ended := ctx.Err() != nil
	cancel()
	wg.Wait()
	if err != nil && !ended {
		return fmt.Errorf("serving on %s: %w", ln.Addr(), err)
	}
	return nil
}

// newGRPC returns the gRPC server with all its services, and its health service.
func (s *Server) newGRPC(creds credentials.TransportCredentials) (*grpc.Server, *health.Server) {
	g := limits.NewServer(limits.Config{
		Credentials: creds, Method: methodLimits, Calls: maxCalls, Budget: budget, Held: heldBudget,
		Logger: s.cfg.Logger,
	},
		grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxConcurrentStreams(4096), // an Envoy opens a stream for each secret
		// A connection without a stream costs memory and file descriptors and does nothing.
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: 5 * time.Minute}),
		// By default gRPC disconnects clients that ping more often than every five minutes.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 100 * time.Millisecond,
			PermitWithoutStream: true}),
		// A node has many connections, which are almost always idle, so buffers are small.
		grpc.WriteBufferSize(16<<10),
		grpc.ChainUnaryInterceptor(socket.GuardUnary, s.attestor.attestFirst),
		grpc.ChainStreamInterceptor(socket.GuardStream),
	)
	secretv3.RegisterSecretDiscoveryServiceServer(g, s.secrets)
	workload.RegisterSpiffeWorkloadAPIServer(g, s.workloads)
	delivery.RegisterDeliveryServer(g, s.delivery)
	for _, also := range s.cfg.Also {
		also.Register(g)
	}
	h := health.NewServer()
	for name := range g.GetServiceInfo() {
		h.SetServingStatus(name, healthv1.HealthCheckResponse_SERVING)
	}
	healthv1.RegisterHealthServer(g, h)
	reflection.Register(g)
	return g.Server, h
}

// drain closes all calls. Workload API calls return by themselves. SDS streams block waiting for requests, which only
// closing the connection interrupts.
func (s *Server) drain(g *grpc.Server) {
	s.Streams.stop()
	hard := time.AfterFunc(drainTimeout, g.Stop)
	defer hard.Stop()
	go func() {
		s.Streams.workloads.Wait()
		g.Stop()
	}()
	g.GracefulStop()
}

// OnBehalf returns the Workload API, and a context in which its methods serve a workload's views to a broker. The
// caller has authorized the broker and attested the workload. The broker's Peer has For and the workload's PodUID, so
// that the consumer table records what it holds for each workload.
func (s *Server) OnBehalf(
	ctx context.Context, broker socket.Peer, views Source,
) (workload.SpiffeWorkloadAPIServer, context.Context) {
	return s.workloads, context.WithValue(ctx, attestedKey{}, attested{broker, views})
}
