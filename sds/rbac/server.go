package rbac

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	extensionv3 "github.com/envoyproxy/go-control-plane/envoy/service/extension/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/xds"
	"github.com/chancery-project/chancery/sds/socket"
)

// typeURL is the one type of resource that is served.
const typeURL = "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig"

// Config is what a Server is made of.
type Config struct {
	// Attest returns the workload whose policies a peer enforces. It is asked once for each stream. An error refuses the peer; the text is logged,
	// and must not be told. Required.
	Attest  func(context.Context, socket.Peer) (*Workload, error)
	Logger  *slog.Logger          // nil: nothing is logged
	Metrics prometheus.Registerer // nil: nothing is shown
}

// Server is the service.
type Server struct {
	extensionv3.UnimplementedExtensionConfigDiscoveryServiceServer
	cfg   Config
	wakes xds.Hub

	streams               prometheus.Gauge
	pushes, acks, unknown prometheus.Counter
	nacks                 *prometheus.CounterVec
}

// New returns a server for Register.
func New(cfg Config) (*Server, error) {
	if _, err := unknown(); err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	f := promauto.With(cfg.Metrics)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: "chancery_agent_policy_" + name, Help: help})
	}
	return &Server{
		cfg:     cfg,
		streams: f.NewGauge(prometheus.GaugeOpts{Name: "chancery_agent_policy_streams", Help: "Open ECDS streams on the agent's socket."}),
		pushes:  counter("pushes_total", "Responses sent on ECDS streams."),
		acks:    counter("acks_total", "ECDS responses that a proxy acknowledged (ACK)."),
		unknown: counter("unknown_names_total", "Requested ECDS resources that do not name a Chancery filter."),
		nacks: f.NewCounterVec(prometheus.CounterOpts{
			Name: "chancery_agent_policy_nacks_total",
			Help: "ECDS filter configurations that a proxy rejected (NACK), by filter.",
		}, []string{"filter"}),
	}, nil
}

// Register adds the service to a gRPC server, whose connections must have credentials of sds/socket.
func (s *Server) Register(g grpc.ServiceRegistrar) {
	extensionv3.RegisterExtensionConfigDiscoveryServiceServer(g, s)
}

// attest returns the caller and its workload.
func (s *Server) attest(ctx context.Context) (socket.Peer, *Workload, error) {
	p, ok := socket.PeerOf(ctx)
	if !ok {
		return p, nil, status.Error(codes.Internal, "connection has no peer credentials")
	}
	w, err := s.cfg.Attest(ctx, p)
	if err != nil {
		s.cfg.Logger.Warn("caller refused", "uid", p.UID, "gid", p.GID, "pid", p.PID, "error", err.Error())
		return p, nil, status.Error(codes.PermissionDenied,
			"policies are not served to this caller; see the agent's log")
	}
	return p, w, nil
}

// open attests the caller of a stream and has its workload know it.
func (s *Server) open(ctx context.Context, delta bool) (*subscription, *xds.Pump[*policies], error) {
	p, w, err := s.attest(ctx)
	if err != nil {
		return nil, nil, err
	}
	sub := &subscription{workload: w, peer: p, delta: delta, names: map[string]*entry{}}
	w.join(sub)
	s.streams.Inc()
	return sub, &xds.Pump[*policies]{Wakes: &s.wakes, Source: w.current}, nil
}

func (s *Server) close(sub *subscription) {
	sub.workload.leave(sub)
	s.streams.Dec()
}

// StreamExtensionConfigs serves the state of the world.
func (s *Server) StreamExtensionConfigs(stream extensionv3.ExtensionConfigDiscoveryService_StreamExtensionConfigsServer) error {
	sub, p, err := s.open(stream.Context(), false)
	if err != nil {
		return err
	}
	defer s.close(sub)
	asked := false // a request has changed the names, so it is answered even if it holds nothing new
	handle := func(r *discoveryv3.DiscoveryRequest) error {
		if err := checkType(r.GetTypeUrl()); err != nil {
			return err
		}
		if r.GetResponseNonce() != "" && !s.settle(sub, r.GetNode(), r.GetResponseNonce(), r.GetErrorDetail()) {
			return nil // answers a response that a later one has overtaken
		}
		changed, err := sub.replace(r.GetNode(), r.GetResourceNames())
		asked = asked || changed
		return err
	}
	return xds.Follow(stream, p, handle, func(now *policies) error {
		d := s.compare(sub, now)
		if now == nil || len(d.changed) == 0 && !asked {
			return nil
		}
		asked = false
		s.pushes.Inc()
		return stream.Send(&discoveryv3.DiscoveryResponse{VersionInfo: d.version(), Resources: packed(d.full), TypeUrl: typeURL, Nonce: sub.launch(d.full)})
	})
}

// DeltaExtensionConfigs serves changes.
func (s *Server) DeltaExtensionConfigs(stream extensionv3.ExtensionConfigDiscoveryService_DeltaExtensionConfigsServer) error {
	sub, p, err := s.open(stream.Context(), true)
	if err != nil {
		return err
	}
	defer s.close(sub)
	handle := func(r *discoveryv3.DeltaDiscoveryRequest) error {
		if err := checkType(r.GetTypeUrl()); err != nil {
			return err
		}
		if r.GetResponseNonce() != "" {
			s.settle(sub, r.GetNode(), r.GetResponseNonce(), r.GetErrorDetail())
		}
		return sub.update(r)
	}
	return xds.Follow(stream, p, handle, func(now *policies) error {
		d := s.compare(sub, now)
		if len(d.changed)+len(d.absent) == 0 {
			return nil
		}
		resp := &discoveryv3.DeltaDiscoveryResponse{SystemVersionInfo: d.version(), TypeUrl: typeURL, RemovedResources: d.absent, Nonce: sub.launch(d.changed)}
		for _, r := range d.changed {
			resp.Resources = append(resp.Resources, &discoveryv3.Resource{Name: r.name, Version: r.version, Resource: r.packed})
		}
		s.pushes.Inc()
		return stream.Send(resp)
	})
}

// FetchExtensionConfigs answers once with what there is now.
func (s *Server) FetchExtensionConfigs(ctx context.Context, r *discoveryv3.DiscoveryRequest) (*discoveryv3.DiscoveryResponse, error) {
	if err := checkType(r.GetTypeUrl()); err != nil {
		return nil, err
	}
	p, w, err := s.attest(ctx)
	if err != nil {
		return nil, err
	}
	sub := &subscription{workload: w, peer: p, names: map[string]*entry{}} // which the workload does not know: it acknowledges nothing
	if _, err := sub.replace(r.GetNode(), r.GetResourceNames()); err != nil {
		return nil, err
	}
	now, _ := w.current()
	if now == nil {
		return nil, status.Error(codes.Unavailable, "no policies have been received for this caller yet; try again")
	}
	d := s.compare(sub, now)
	return &discoveryv3.DiscoveryResponse{VersionInfo: d.version(), Resources: packed(d.full), TypeUrl: typeURL}, nil
}

func checkType(got string) error {
	if got == "" || got == typeURL { // a service of one type may leave it out
		return nil
	}
	return status.Errorf(codes.InvalidArgument, "unsupported type_url %.200q; this service serves only %q",
		got, typeURL)
}

func packed(rs []*resource) []*anypb.Any {
	out := make([]*anypb.Any, len(rs))
	for i, r := range rs {
		out[i] = r.packed
	}
	return out
}

// settle records an ACK or NACK; false means that it is stale. What was rejected is not sent again: the proxy keeps what it has until there is
// something else.
func (s *Server) settle(sub *subscription, node *corev3.Node, nonce string, e *rpcstatus.Status) bool {
	words := ""
	if e != nil {
		words = clip(e.GetMessage(), maxWhy)
		if words == "" {
			words = fmt.Sprintf("rejected with code %d", e.GetCode())
		}
	}
	items, ok := sub.settle(nonce, words)
	switch {
	case items == nil:
	case e == nil:
		s.acks.Inc()
	default:
		names := make([]string, len(items))
		for i, it := range items {
			names[i] = it.name
			filter, _, _ := strings.Cut(it.name, "@") // one of ours, else it would not have been sent
			s.nacks.WithLabelValues(filter).Inc()
		}
		s.cfg.Logger.Warn("proxy rejected policies; it keeps its current filters",
			"node", clip(node.GetId(), maxNode), "uid", sub.peer.UID, "pid", sub.peer.PID, "resources", names, "reason", words)
	}
	return ok
}
