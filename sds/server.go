package sds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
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

// Server serves views on a socket. Its methods are safe for concurrent use.
type Server struct {
	cfg     Config
	started time.Time
	files   *FileWatcher
	watches Subscriptions
	shares  podShares
	cache   SecretCache

	receipts sync.Map // *acknowledgments, by the receipt of a stream's latest response
	volumes  atomic.Pointer[delivery.ReportVolumesRequest]

	wakes    xds.Hub // wakes SDS streams when their view changes
	unpinned unpinnedWriters

	stopping chan struct{} // closed when Run's context is canceled
	ran      chan struct{} // full once Run has been called

	mu        sync.Mutex // guards streams, processes, stopped, and adding to workloads
	streams   map[*subscription]struct{}
	processes map[consumers.Process]map[*subscription]struct{} // SDS streams by process
	stopped   bool                                             // no new stream may open
	workloads sync.WaitGroup                                   // open streams of the Workload API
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
		cfg:      cfg,
		started:  time.Now(),
		files:    f,
		watches:  Subscriptions{Files: f, Services: cfg.Services, Logger: cfg.Logger},
		stopping: make(chan struct{}),
		ran:      make(chan struct{}, 1),
		streams:  make(map[*subscription]struct{}),

		processes: make(map[consumers.Process]map[*subscription]struct{}),
	}
	return s, nil
}

// FileUsage returns the number of watched file sets, and their limit.
func (s *Server) FileUsage() (used, limit int64) { return s.files.Usage() }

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
	wg.Go(func() { s.files.Run(ctx) })
	wg.Go(func() { s.watchFiles(ctx) })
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
		grpc.ChainUnaryInterceptor(socket.GuardUnary, s.attestFirst),
		grpc.ChainStreamInterceptor(socket.GuardStream),
	)
	secretv3.RegisterSecretDiscoveryServiceServer(g, &secretService{Server: s})
	workload.RegisterSpiffeWorkloadAPIServer(g, &workloadService{Server: s})
	delivery.RegisterDeliveryServer(g, &deliveryService{server: s})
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

var errStopping = status.Error(codes.Unavailable, "the agent is shutting down; reconnect")

// drain closes all calls. Workload API calls return by themselves. SDS streams block waiting for requests, which only
// closing the connection interrupts.
func (s *Server) drain(g *grpc.Server) {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	close(s.stopping)
	hard := time.AfterFunc(drainTimeout, g.Stop)
	defer hard.Stop()
	go func() {
		s.workloads.Wait()
		g.Stop()
	}()
	g.GracefulStop()
}

// open attests the caller of a stream and registers the stream. close unregisters it.
func (s *Server) open(ctx context.Context, api string) (*subscription, Source, error) {
	p, source, err := s.attest(ctx)
	if err != nil {
		return nil, nil, err
	}
	first, _ := source()
	sub := s.newSubscription(api, p, first.Pod)
	if sub.isWorkload() {
		source = source.forWorkloadAPI()
	}
	sub.pump = &xds.Pump[*View]{
		Wakes: &s.wakes, Source: source, After: func(v *View) { s.observe(sub, v) },
		Ended: func() { sub.scheduleRetry(0) },
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil, nil, errStopping
	}
	s.streams[sub] = struct{}{}
	sub.consumer = s.join(sub)
	if sub.isWorkload() {
		s.workloads.Add(1)
	} else {
		s.addStream(sub)
	}
	s.cfg.Metrics.streams.WithLabelValues(api).Inc()
	return sub, source, nil
}

func (s *Server) close(sub *subscription) {
	s.leave(sub)
	sub.forget()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.streams, sub)
	if sub.isWorkload() {
		s.workloads.Done()
	} else {
		s.removeStream(sub)
	}
	s.cfg.Metrics.streams.WithLabelValues(sub.api).Dec()
}

// attest identifies the caller and returns the source of its views. It reuses the result of attestFirst or OnBehalf. An
// error is a gRPC status that tells the caller only the reason code.
func (s *Server) attest(ctx context.Context) (socket.Peer, Source, error) {
	if a, ok := ctx.Value(attestedKey{}).(attested); ok {
		return a.peer, a.source, nil
	}
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return socket.Peer{}, nil, status.Error(codes.Internal, "connection has no peer credentials")
	}
	source, err := s.cfg.Attest(ctx, p)
	switch {
	case err == nil:
		socket.Attested(ctx)
		s.unpinned.add(ctx, source)
		return p, source, nil
	case ctx.Err() != nil: // the caller has disconnected
		return socket.Peer{}, nil, status.FromContextError(ctx.Err()).Err()
	}
	r := &Refused{Reason: "not_attested"}
	errors.As(err, &r)
	s.logger(p).Warn("caller refused", "uid", p.UID, "gid", p.GID, "pid", p.PID, "reason", r.Reason,
		"error", err.Error())
	denial := s.denied(r.Reason)
	if p.Volume { // the driver puts the details into the pod's Events
		denial = status.Error(codes.PermissionDenied, err.Error())
	}
	if r.Temporary {
		denial = status.Error(codes.Unavailable, status.Convert(denial).Message())
	}
	return socket.Peer{}, nil, denial
}
