package ecds

import (
	"cmp"
	"context"
	"log/slog"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/handshakes"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
)

// Config configures a Server.
type Config struct {
	// Attest returns the workload whose policies a peer enforces. It is called once per stream. An error refuses the
	// peer; its text is logged but not sent. Required.
	Attest func(context.Context, socket.Peer) (*Workload, error)
	// Handshake receives the handshakes that a proxy reports. Optional.
	Handshake func(socket.Peer, handshakes.Handshake)
	// Closures says which certificates' connections to close. Optional.
	Closures *closures.Tracker
	Logger   *slog.Logger          // nil: nothing is logged
	Metrics  prometheus.Registerer // nil: metrics are not exported
}

// Server is the ECDS service.
type Server struct {
	extensionv3.UnimplementedExtensionConfigDiscoveryServiceServer
	cfg    Config
	wakes  xds.Hub
	checks checkFilters

	streams               prometheus.Gauge
	pushes, acks, unknown prometheus.Counter
	nacks                 *prometheus.CounterVec
}

// New returns a server for Register.
func New(cfg Config) (*Server, error) {
	if _, err := unknown(); err != nil {
		return nil, err
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Closures = cmp.Or(cfg.Closures, new(closures.Tracker))
	f := promauto.With(cfg.Metrics)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: "chancery_agent_policy_" + name, Help: help})
	}
	s := &Server{
		cfg: cfg,
		streams: f.NewGauge(prometheus.GaugeOpts{
			Name: "chancery_agent_policy_streams", Help: "Open ECDS streams on the agent's socket.",
		}),
		pushes:  counter("pushes_total", "Responses sent on ECDS streams."),
		acks:    counter("acks_total", "ECDS responses that a proxy acknowledged (ACK)."),
		unknown: counter("unknown_names_total", "Requested ECDS resources that do not name a Chancery filter."),
		nacks: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_policy_nacks_total",
			Help: "ECDS filter configurations that a proxy rejected (NACK), by filter.",
		}, []string{"filter"}),
	}
	for filter := range nothing() { // a series that starts at 1 has no increase to alert on
		s.nacks.WithLabelValues(filter)
	}
	return s, nil
}

// Register adds ECDS and the access log service to a gRPC server, whose connections must have credentials of sds/socket.
func (s *Server) Register(g grpc.ServiceRegistrar) {
	extensionv3.RegisterExtensionConfigDiscoveryServiceServer(g, s)
	alsv3.RegisterAccessLogServiceServer(g, reports{server: s})
	g.RegisterService(&checkService, s)
}

// logger returns the logger for records that a peer can cause at will.
func (s *Server) logger(p socket.Peer) *slog.Logger { return limits.Logger(s.cfg.Logger, p.Caller()) }

// AttestFirst refuses an unattested caller. The socket's server calls it before it reads the request of a unary call.
func (s *Server) AttestFirst(ctx context.Context) error {
	_, _, err := s.attest(ctx)
	return err
}

// attest returns the caller and its workload.
func (s *Server) attest(ctx context.Context) (socket.Peer, *Workload, error) {
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return p, nil, status.Error(codes.Internal, "connection has no peer credentials")
	}
	w, err := s.cfg.Attest(ctx, p)
	if err != nil {
		s.logger(p).Warn("caller refused", "uid", p.UID, "gid", p.GID, "pid", p.PID, "error", err.Error())
		return p, nil, status.Error(codes.PermissionDenied,
			"policies are not served to this caller; see the agent's log")
	}
	socket.Attested(ctx)
	return p, w, nil
}

// open attests the caller of a stream and registers the stream with its workload.
func (s *Server) open(ctx context.Context) (*subscription, *xds.Pump[*policies], error) {
	p, w, err := s.attest(ctx)
	if err != nil {
		return nil, nil, err
	}
	sub := s.newSubscription(w, p)
	w.join(sub)
	s.streams.Inc()
	pump := &xds.Pump[*policies]{Wakes: &s.wakes, Source: w.current}
	sub.closures.Wake = pump.Wake
	return sub, pump, nil
}

// close unregisters a stream that open has registered.
func (s *Server) close(sub *subscription) {
	s.wakes.Leave(&sub.closures)
	sub.workload.leave(sub)
	s.streams.Dec()
}

// handler returns a function that applies each request of a stream under the workload's lock.
func handler[R any](ctx context.Context, sub *subscription, apply func(R) error) func(R) error {
	return func(r R) error {
		sub.workload.mu.Lock()
		defer sub.workload.mu.Unlock()
		defer func() { limits.Keep(ctx, sub.Bytes()) }()
		return apply(r)
	}
}

// StreamExtensionConfigs serves state-of-the-world ECDS.
func (s *Server) StreamExtensionConfigs(
	stream extensionv3.ExtensionConfigDiscoveryService_StreamExtensionConfigsServer,
) error {
	sub, p, err := s.open(stream.Context())
	if err != nil {
		return err
	}
	defer s.close(sub)
	return xds.Serve(stream, p, handler(stream.Context(), sub, sub.Handle), func(latest *policies) error {
		d := s.compare(sub, latest)
		if latest == nil { // do not answer at all before there are policies, even for unknown names
			return nil
		}
		sub.workload.mu.Lock()
		resp := sub.Response(d, sub.itemOf)
		sub.workload.mu.Unlock()
		if resp == nil {
			return nil
		}
		s.pushes.Inc()
		return stream.Send(resp)
	})
}

// DeltaExtensionConfigs serves delta ECDS.
func (s *Server) DeltaExtensionConfigs(
	stream extensionv3.ExtensionConfigDiscoveryService_DeltaExtensionConfigsServer,
) error {
	sub, p, err := s.open(stream.Context())
	if err != nil {
		return err
	}
	defer s.close(sub)
	return xds.Serve(stream, p, handler(stream.Context(), sub, sub.HandleDelta), func(latest *policies) error {
		d := s.compare(sub, latest)
		sub.workload.mu.Lock()
		resp := sub.DeltaResponse(d, sub.itemOf)
		sub.workload.mu.Unlock()
		if resp == nil {
			return nil
		}
		s.pushes.Inc()
		return stream.Send(resp)
	})
}

// FetchExtensionConfigs returns the requested filters of the current policies.
func (s *Server) FetchExtensionConfigs(
	ctx context.Context, r *discoveryv3.DiscoveryRequest,
) (*discoveryv3.DiscoveryResponse, error) {
	if err := filterType.CheckURL(r.GetTypeUrl()); err != nil {
		return nil, err
	}
	p, w, err := s.attest(ctx)
	if err != nil {
		return nil, err
	}
	sub := s.newSubscription(w, p) // not registered with the workload, because it never acknowledges
	sub.Identify(r.GetNode())
	if err := sub.Replace(r.GetResourceNames()); err != nil {
		return nil, err
	}
	latest, _ := w.current()
	if latest == nil {
		return nil, status.Error(codes.Unavailable, "no policies have been received for this caller yet; try again")
	}
	return filterType.Snapshot(s.compare(sub, latest).Full), nil
}
