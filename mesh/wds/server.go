package wds

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds/route"
	"github.com/chancery-project/chancery/policy"
)

// Config configures a Server.
type Config struct {
	Registry *registry.Registry
	// Networks has the network of each cluster.
	Networks      map[string]string
	ClusterDomain string
	TrustDomain   func() string
	// DomainChanged returns a channel that is closed when TrustDomain may have changed. Optional.
	DomainChanged func() <-chan struct{}
	Scopes        Scopes
	// RootNamespace holds the entries that apply to all clients, and the network gateways. Default: istio-system.
	RootNamespace string
	// GatewayNamespaces may also hold network gateways.
	GatewayNamespaces []string
	// SingleCluster limits each view to its own cluster. Scope is then not evaluated.
	SingleCluster bool
	// Subscribe subscribes to a workload's policies. It is nil if there are none.
	Subscribe func(policy.Workload) Subscription
	// PerPod makes each pod subscribe by name, for policies that depend on more than its account and labels.
	PerPod bool
	// WaitUntil is when a view stops waiting for other clusters to sync. Zero is never.
	WaitUntil time.Time
	Logger    *slog.Logger
	Metrics   prometheus.Registerer // optional
}

// Server maintains a view for each cluster, which is the set of resources for its ztunnels, and serves the views.
type Server struct {
	config  Config
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
	streams prometheus.Gauge
	nacks   *prometheus.CounterVec

	mu       sync.Mutex // guards builders
	builders map[string]*builder
}

// New returns a Server, which must be closed.
func New(c Config) *Server {
	s := &Server{
		config: c, builders: map[string]*builder{},
		streams: prometheus.NewGauge(prometheus.GaugeOpts{Name: "chancery_wds_streams", Help: "Connected ztunnels."}),
		nacks: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_wds_nacks_total", Help: "Responses that a ztunnel rejected, by resource type.",
		}, []string{"type"}),
	}
	for typeURL := range prefixes {
		s.nacks.WithLabelValues(typeName(typeURL))
	}
	if c.Metrics != nil {
		c.Metrics.MustRegister(s.streams, s.nacks)
		s.declareLimits()
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Close stops updating the views.
func (s *Server) Close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
}

// builderOf returns the builder of a cluster's view, and starts it on first use. If the registry has only files, any
// cluster name but the empty one is accepted.
func (s *Server) builderOf(cluster string) (*builder, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clusters := s.config.Registry.Clusters()
	switch {
	case s.ctx.Err() != nil:
		return nil, status.Error(codes.Unavailable, "the server is stopping")
	case cluster == "" || (!slices.Contains(clusters, cluster) && !slices.Equal(clusters, []string{registry.Files})):
		return nil, status.Errorf(codes.FailedPrecondition, "cluster %.80q is not in mesh.clusters", cluster)
	case s.builders[cluster] == nil:
		b := newBuilder(&s.config, cluster)
		s.builders[cluster] = b
		s.running.Go(func() { b.run(s.ctx) })
	}
	return s.builders[cluster], nil
}

// Published decodes what a cluster's ztunnels are sent. It waits until the registry and the policies are synced.
func (s *Server) Published(ctx context.Context, cluster string) (*route.State, error) {
	b, err := s.builderOf(cluster)
	if err != nil {
		return nil, err
	}
	u, ok := awaitBuilt(ctx, &b.table)
	if !ok {
		return nil, status.Error(codes.Unavailable, "the service registry or the policies are not synced yet")
	}
	state := route.NewState()
	for _, r := range u.Put {
		if r.Resource.TypeUrl == AddressType {
			a := new(istioworkload.Address)
			if err := proto.Unmarshal(r.Resource.Value, a); err != nil {
				return nil, status.Errorf(codes.Internal, "decoding %s: %v", r.Name, err)
			}
			state.Put(a)
		}
	}
	return state, nil
}

// awaitBuilt returns all resources of a view once it has been published, or false if ctx ends first.
func awaitBuilt(ctx context.Context, table *notify.Table[*Resource]) (notify.Update[*Resource], bool) {
	for {
		if u, changed := table.Since(0); u.Version != 0 || !clock.Await(ctx, changed) {
			return u, u.Version != 0
		}
	}
}
