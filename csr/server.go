package csr

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// MaxPublicCalls limits the concurrent unauthenticated calls in each group: GetBundle, GetCRLs, enrollment, and
// health with reflection.
const MaxPublicCalls = 64

// Limits per connection.
const (
	maxMessage        = 2 << 20  // from an authenticated caller; large enough that an oversized CSR gets a clear error
	maxPublicMessage  = 4 << 10  // of health, reflection and GetBundle
	maxSiblingMessage = 64 << 10 // of GetCRLs, which needs no credential either
	maxHeaders        = 64 << 10 // per call, read before authentication; the largest token is 16 kB
	maxStreams        = 250      // concurrent calls of one connection
	// drainTime is the time for the calls in progress when the server stops.
	drainTime = 10 * time.Second
	// ageGrace is the time for the calls of a connection that has reached its maximum age.
	ageGrace = 30 * time.Second
	// streamWorkers is the number of long-lived goroutines, whose stacks are already grown. Further calls get new
	// goroutines.
	streamWorkers = 32
	// writeBuffer is per connection. Write buffers are pooled, but a broadcast makes nearly all connections write at
	// once, and with gRPC's 32 kB default, 10,000 agents would take 320 MB.
	writeBuffer = 4 << 10
	// budget is the memory for the decoded requests in flight on a listener. It has room for the largest request of a
	// ztunnel.
	budget = 32 << 20
)

// Server serves a Service over gRPC with TLS.
type Server struct {
	grpc   *grpc.Server
	health *health.Server
	agents *hub.Hub
	nodes  chan struct{} // closed to end the node agents' other streams; may be nil
	delay  time.Duration // how long it keeps serving after it has reported not ready

	stopping atomic.Bool
}

// NewServer returns a server that presents the current certificate and also serves the additional APIs (see
// Service.Method). Health is NOT_SERVING until SetReady.
func NewServer(s *Service, certificate func() *trust.Identity, more ...*grpc.ServiceDesc) *Server {
	g := s.listeners.newGRPC(s.listeners.credentials(certificate), methodLimits(s.streams),
		grpc.ForceServerCodecV2(hub.NewCodec()), grpc.MaxConcurrentStreams(maxStreams))
	h := health.NewServer()
	h.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	healthpb.RegisterHealthServer(g, h)
	g.RegisterService(s.istio.desc(), nil)
	g.RegisterService(s.native.desc(), nil)
	for _, desc := range more {
		g.RegisterService(desc, nil)
	}
	reflection.Register(g)
	return &Server{
		grpc: g.Server, health: h, agents: s.pipeline.Agents, nodes: s.streams.stopping, delay: s.listeners.drainDelay,
	}
}

// methodLimits returns the limits of the main listener's methods. Each group that needs no authentication has its own
// slots, so that none can starve another. The other methods authenticate before they read a message.
func methodLimits(streams *checkedStreams) func(string) limits.Method {
	enrollments := limits.NewSlots(MaxPublicCalls, "enrollments")
	bundles := limits.NewSlots(MaxPublicCalls, "calls of this method")
	siblings := limits.NewSlots(MaxPublicCalls, "calls of this method")
	standard := limits.NewSlots(MaxPublicCalls, "health and reflection calls")
	return func(name string) limits.Method {
		service, _, _ := strings.Cut(name[1:], "/")
		switch {
		case service == enrollmentService:
			return limits.Method{Message: maxEnrollMessage, Slots: enrollments, Timeout: enrollTimeout}
		case name == chanceryv1.Issuance_GetBundle_FullMethodName:
			return limits.Method{Message: maxPublicMessage, Slots: bundles}
		case service == chanceryv1.Siblings_ServiceDesc.ServiceName:
			return limits.Method{Message: maxSiblingMessage, Slots: siblings}
		case service == "chancery.v1.Relay": // a large answer to a replica must not displace the calls of agents
			return limits.Method{Message: maxMessage, Broadcast: true}
		case strings.HasPrefix(service, "grpc."):
			return limits.Method{Message: maxPublicMessage, Slots: standard}
		case slices.Contains(streams.services, service):
			return limits.Method{Message: maxNodeMessage, Broadcast: true}
		}
		return limits.Method{Message: maxMessage, Broadcast: name == chanceryv1.Issuance_Sync_FullMethodName}
	}
}

// SetReady sets the status of the health service.
func (s *Server) SetReady(ready bool) {
	st := healthpb.HealthCheckResponse_NOT_SERVING
	if ready {
		st = healthpb.HealthCheckResponse_SERVING
	}
	s.health.SetServingStatus("", st)
}

// Stopping reports whether shutdown has begun. The server may still be serving, but should get no new traffic.
func (s *Server) Stopping() bool { return s.stopping.Load() }

// Run serves on l until ctx is canceled. It then reports not ready and keeps serving for the drain delay, so that load
// balancers can notice. Finally it tells agents to reconnect elsewhere, sends GOAWAY, and gives calls in progress
// drainTime to finish.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	stop := context.AfterFunc(ctx, func() {
		s.stopping.Store(true)
		s.health.Shutdown()
		time.Sleep(s.delay)
		s.agents.Close()
		if s.nodes != nil {
			close(s.nodes)
		}
		hard := time.AfterFunc(drainTime, s.grpc.Stop)
		defer hard.Stop()
		s.grpc.GracefulStop()
	})
	defer stop()
	err := s.grpc.Serve(limits.RPCListener(l, nil))
	if err != nil && !errors.Is(err, grpc.ErrServerStopped) { // stopped before it began
		return fmt.Errorf("serving on %s: %w", l.Addr(), err)
	}
	return nil
}
