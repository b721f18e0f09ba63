package ads

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	cdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/route/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sds/xds"
)

// Workload is the workload that a proxy runs beside. Each function returns a current value, and a channel that is
// closed when it may have changed, or nil if it never does.
type Workload struct {
	// Name is the pod's name, for logs.
	Name string
	// Client need not set the Cluster.
	Client func() (mesh.Client, <-chan struct{})
	// Policies returns nil while they are unknown.
	Policies func() (*policy.Effective, <-chan struct{})
	// Trust returns nil while it is unknown.
	Trust func() (*Trust, <-chan struct{})
	// Close orders the proxy to close a connection.
	Close func(_ context.Context, handle [12]byte, reason string) error
}

// fullName returns NAMESPACE/NAME. A workload without a name goes by its service account.
func (w *Workload) fullName() string {
	client, _ := w.Client()
	return client.Namespace + "/" + cmp.Or(w.Name, client.ServiceAccount)
}

// Config configures a Server.
type Config struct {
	// Attest returns the workload of a stream's caller. An error refuses it; its text is logged but not sent.
	Attest func(context.Context) (*Workload, error)
	// GuardWaypoint admits only ztunnel to the listener of a stream's caller. If it is nil, that is not reported.
	GuardWaypoint func(context.Context) error
	// Table is called when the first proxy connects.
	Table func() *mesh.Table
	// Topics is told what the table must cover. It may be nil if the table is never partial.
	Topics Topics
	// Cluster is the name of the agent's cluster. It may be empty if the table has only one.
	Cluster string
	// KeepUnused is how long a proxy keeps a destination to which it has no connection. The default is 15 minutes.
	KeepUnused time.Duration
	// Closures says which certificates' connections must close. Optional.
	Closures *closures.Tracker
	// Beside are registered together with the server. One of them may have an access log service too.
	Beside  []Service
	Logger  *slog.Logger          // nil: nothing is logged
	Metrics prometheus.Registerer // nil: metrics are not exported
}

// Service is a set of gRPC services.
type Service interface{ Register(grpc.ServiceRegistrar) }

// Server is the ADS service.
type Server struct {
	discoveryv3.UnimplementedAggregatedDiscoveryServiceServer
	cfg      Config
	catalog  catalog
	needed   chan struct{} // closed when the first proxy connects
	need     sync.Once
	starting chan struct{}        // holds a value for each proxy that has its turn
	guards   *limits.Rate[string] // limits each caller's attempts to install a waypoint's rule

	pushes, nacks *prometheus.CounterVec
	complaints    complaints
	refusals      refusals

	mu       sync.Mutex // guards the rest
	streams  map[*stream]bool
	byProxy  map[proxyID]*stream
	callers  map[string]*atomic.Int32 // the number of ADS streams of each caller
	attached notify.Signal            // notified when byProxy gains a stream
}

// New returns a server for Register and Run.
func New(cfg Config) *Server {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Topics == nil {
		cfg.Topics = noTopics{}
	}
	cfg.KeepUnused = cmp.Or(cfg.KeepUnused, defaultKeepUnused)
	cfg.Closures = cmp.Or(cfg.Closures, new(closures.Tracker))
	s := &Server{
		cfg: cfg, needed: make(chan struct{}), starting: make(chan struct{}, concurrentStarts),
		guards:  limits.NewRate[string](time.Second, guardBurst),
		streams: map[*stream]bool{}, byProxy: map[proxyID]*stream{}, callers: map[string]*atomic.Int32{},
	}
	s.catalog.cluster.Store(cfg.Cluster)
	f := promauto.With(cfg.Metrics)
	counter := func(name, help string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: "chancery_agent_ads_" + name, Help: help}, []string{"type"})
	}
	s.pushes = counter("pushes_total", "Responses sent on ADS streams, by resource type.")
	s.nacks = counter("nacks_total", "ADS responses that a proxy rejected (NACK), by resource type.")
	for _, kind := range []string{"cluster", "endpoint", "listener"} {
		s.pushes.WithLabelValues(kind)
		s.nacks.WithLabelValues(kind)
	}
	gauge := func(name, help string, counts func(Status) bool) {
		f.NewGaugeFunc(prometheus.GaugeOpts{Name: "chancery_agent_ads_" + name, Help: help}, func() float64 {
			return float64(collect.Count(s.Proxies(), counts))
		})
	}
	gauge("proxies", "Proxies connected over ADS.", func(Status) bool { return true })
	gauge("proxies_waiting", "Proxies that get no configuration because the agent has no data from a server.",
		func(p Status) bool { return p.WaitsFor != "" })
	gauge("proxies_rejecting", "Proxies that have rejected part of their current configuration.",
		func(p Status) bool { return len(p.Rejections) > 0 })
	return s
}

// Register adds the services to a gRPC server.
func (s *Server) Register(g grpc.ServiceRegistrar) {
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(g, s)
	cds := cdsv3.ClusterDiscoveryService_ServiceDesc
	cds.Methods = nil // the stub of FetchClusters would read the request of a caller that is not attested
	g.RegisterService(&cds, clusterRequests{server: s})
	rds := rdsv3.RouteDiscoveryService_ServiceDesc
	rds.Methods = nil
	g.RegisterService(&rds, routeRequests{server: s})
	reports := &usageReports{server: s}
	for _, other := range s.cfg.Beside {
		other.Register(sharedLogRegistrar{g, reports})
	}
	alsv3.RegisterAccessLogServiceServer(g, reports)
}

// Run follows the table, from when the first proxy connects until ctx is canceled.
func (s *Server) Run(ctx context.Context) {
	if clock.Await(ctx, s.needed) {
		s.catalog.run(ctx, s.cfg.Table())
	}
}

// StreamAggregatedResources refuses the state-of-the-world protocol, in which one change resends every cluster.
func (s *Server) StreamAggregatedResources(
	discoveryv3.AggregatedDiscoveryService_StreamAggregatedResourcesServer,
) error {
	return status.Error(codes.Unimplemented, "use api_type DELTA_GRPC, as `chancery proxy bootstrap` does")
}

// logger returns the logger for records that a stream's caller can cause at will.
func (s *Server) logger(ctx context.Context) *slog.Logger {
	peer, _ := socket.PeerOf(ctx)
	return limits.Logger(s.cfg.Logger, peer.Caller())
}

// attest returns the workload of a stream's caller. The reason for a refusal is logged, and not sent to the caller.
func (s *Server) attest(ctx context.Context) (*Workload, error) {
	w, err := s.cfg.Attest(ctx)
	if err != nil {
		s.logger(ctx).Warn("proxy refused", "error", err.Error())
		return nil, status.Error(codes.PermissionDenied, "ADS is not served to this caller; see the agent's log")
	}
	socket.Attested(ctx)
	return w, nil
}

// DeltaAggregatedResources serves one proxy. A stream with complaintHeader comes from a certificate checker instead;
// see complaints.go.
func (s *Server) DeltaAggregatedResources(conn deltaConn) error {
	w, err := s.attest(conn.Context())
	if err != nil {
		return err
	}
	if len(metadata.ValueFromIncomingContext(conn.Context(), complaintHeader)) > 0 {
		return s.receiveComplaint(conn, w)
	}
	s.need.Do(func() { close(s.needed) })
	st := newStream(conn.Context(), s, w)
	s.mu.Lock()
	s.streams[st] = true
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.streams, st)
	}()
	// Requests stay unread until they can be answered: those of a proxy that reconnects list all its resources.
	if err := st.awaitData(conn.Context()); err != nil {
		return err
	}
	started := s.takeTurn(conn.Context())
	defer started()
	first, err := conn.Recv()
	if err != nil {
		return err
	}
	proxy, err := proxyOf(first.GetNode())
	if err != nil {
		// An outdated proxy keeps trying, and is logged only once.
		reason, outdated := errors.AsType[outdatedError](err)
		peer, _ := socket.PeerOf(conn.Context())
		if !outdated || s.refusals.add(w.fullName(), peer.PodUID, reason) {
			st.logger.Warn("proxy refused", "workload", w.fullName(), "error", err.Error())
		}
		return refusedError(err)
	}
	st.inputs.proxy = proxy
	st.inputs.mldsa = xds.AcceptsMLDSA(first.GetNode())
	defer s.attach(st)()
	if len(proxy.Certificates) > 0 {
		defer s.complaints.add(w, &complaint{problem: unchecked, ofProxy: true})()
	}
	// The first attempt comes before the waypoint gets its listener.
	if proxy.Waypoint && s.cfg.GuardWaypoint != nil && !st.guard.try(st.ctx, s.installGuard) {
		go st.guard.retry(st.ctx, s.installGuard)
	}
	defer st.releaseTopics()
	return st.serve(conn, first, started)
}

// refusedError tells a proxy why proxyOf has rejected it.
func refusedError(err error) error {
	return status.Error(codes.InvalidArgument, "Chancery cannot configure this proxy: "+err.Error())
}

// A proxy's first exchange takes megabytes, so only a few run at once. The time limits keep a slow or stuck proxy from
// delaying the others for long.
const (
	concurrentStarts = 4
	longestTurn      = 2 * time.Second
	longestWait      = 30 * time.Second
)

// takeTurn waits until a proxy may start, and returns a function that ends its turn. That function may be called
// repeatedly. After longestWait, the proxy starts without a turn.
func (s *Server) takeTurn(ctx context.Context) (end func()) {
	select {
	case s.starting <- struct{}{}:
		end = sync.OnceFunc(func() { <-s.starting })
		time.AfterFunc(longestTurn, end)
		return end
	case <-time.After(longestWait):
	case <-ctx.Done():
	}
	return func() {}
}
