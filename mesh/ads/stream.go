package ads

import (
	"context"
	"errors"
	"hash/maphash"
	"io"
	"log/slog"
	"sync"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// A stream serves one proxy over incremental ADS. It combines three sets of resources: the proxy's own (config.go),
// those of whole destinations, which proxies share (catalog.go), and those of the addresses that the proxy has
// dialed (demand.go). handle records the proxy's requests, and update computes the responses that are due.

const (
	maxRejections = 5

	waitsForMesh = "the mesh's services"
)

type deltaConn = discoveryv3.AggregatedDiscoveryService_DeltaAggregatedResourcesServer

// key is the hash of a name. A stream has two entries for each destination, and must not keep their names.
type key uint64

var (
	seed = maphash.MakeSeed()
	none = new(resources) // stands for no resources, instead of nil
)

func keyOf(name string) key { return key(maphash.String(seed, name)) }

// stream is the state of one proxy's connection.
type stream struct {
	server   *Server
	workload *Workload
	ctx      context.Context
	logger   *slog.Logger // for records that the proxy can cause at will
	wake     chan struct{}
	updated  notify.Signal // after the responses of each update
	guard    waypointGuard

	mu                             sync.Mutex // guards the rest
	clusters, endpoints, listeners subscription
	endpointNames                  endpointNames
	waitsFor                       string    // names the data without which nothing is sent, or is empty
	closesAt                       time.Time // see announceDrain

	inputs     proxyInputs
	config     proxyConfig
	configSent *resources         // the proxy's own resources, as last built
	style      *style             // nil until the proxy is first configured
	version    uint64             // the catalog's version that the stream has applied
	sent       map[key]*resources // the shared resources that the proxy gets, by destination
	topics     topicSubscriptions
	demand     *demand // nil without capture
}

// inputChanges are the channels that are closed when a stream's inputs change.
type inputChanges struct{ client, policies, trust, closures, catalog, targets <-chan struct{} }

func newStream(ctx context.Context, s *Server, w *Workload) *stream {
	return &stream{
		server: s, workload: w, ctx: ctx, logger: s.logger(ctx), wake: make(chan struct{}, 1),
		clusters:   subscription{url: ClusterType, kind: "cluster"},
		endpoints:  subscription{url: EndpointType, kind: "endpoint", started: true},
		listeners:  subscription{url: ListenerType, kind: "listener"},
		inputs:     proxyInputs{name: w.Name, related: map[string]*mesh.Destination{}},
		config:     proxyConfig{outside: outsidePorts{listening: map[uint16]bool{}}},
		topics:     topicSubscriptions{source: s.cfg.Topics},
		configSent: none, sent: map[key]*resources{},
	}
}

// serve runs until the stream closes. Requests are read separately, so that a proxy that writes before it reads cannot
// block responses. It calls started whenever the proxy has been sent its listeners.
func (s *stream) serve(conn deltaConn, first *discoveryv3.DeltaDiscoveryRequest, started func()) error {
	err := s.handle(first)
	failed := make(chan error, 1)
	go func() {
		for err == nil {
			var r *discoveryv3.DeltaDiscoveryRequest
			if r, err = conn.Recv(); err == nil {
				err = s.handle(r)
			}
		}
		failed <- err
	}()
	var sweep <-chan time.Time
	if s.demand != nil {
		sweep = time.Tick(s.config.usageInterval)
	}
	for {
		responses, changed := s.update()
		for _, r := range responses {
			if err := conn.Send(r); err != nil {
				return err
			}
			s.server.pushes.WithLabelValues(s.subscription(r.TypeUrl).kind).Inc()
		}
		s.updated.Notify()
		// Only this goroutine writes these. A client that does not begin with clusters is not a starting Envoy.
		if s.listeners.started || (!s.clusters.started && s.waitsFor == "") {
			started()
		}
		select {
		case <-s.wake:
		case <-changed.client:
		case <-changed.policies:
		case <-changed.trust:
		case <-changed.closures:
		case <-changed.catalog:
		case <-changed.targets:
		case <-sweep:
			s.mu.Lock()
			s.demand.sweep = true
			s.mu.Unlock()
		case <-s.config.modes.expired:
			s.mu.Lock()
			s.config.modes.earlier = nil
			s.config.stale = true
			s.mu.Unlock()
		case err := <-failed:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
	}
}

func (s *stream) subscription(url string) *subscription {
	switch url {
	case ClusterType:
		return &s.clusters
	case EndpointType:
		return &s.endpoints
	case ListenerType:
		return &s.listeners
	}
	return nil
}

// handle applies a request. Clusters and listeners are always subscribed to as a whole.
func (s *stream) handle(r *discoveryv3.DeltaDiscoveryRequest) error {
	sub := s.subscription(r.GetTypeUrl())
	if sub == nil {
		return status.Errorf(codes.InvalidArgument, "type %.200q is not served over ADS", r.GetTypeUrl())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.account()
	// due says whether the request calls for an update. Once the proxy is ready, most ACKs do not.
	due := !sub.requested || !s.config.accepted
	if !sub.requested && sub != &s.endpoints { // endpoints are sent again: a warming cluster may wait for them
		s.restore(sub, r.GetInitialResourceVersions())
	}
	sub.requested = true
	if nack := sub.answer(r); nack != "" {
		s.server.nacks.WithLabelValues(sub.kind).Inc()
		s.logger.Error("proxy rejected an update, and keeps the previous version",
			"workload", s.name(), "error", nack)
		due = true
	}
	due = due || (s.demand != nil && s.demand.overLimit())
	if sub == &s.endpoints {
		if err := s.endpointNames.apply(r, s.endpoints.rejected); err != nil {
			return err
		}
		due = due || len(r.GetResourceNamesSubscribe()) > 0
	}
	if due {
		notify.Wake(s.wake)
	}
	return nil
}

// restore recovers the stream's state from the clusters or listeners that the proxy had when it connected.
func (s *stream) restore(sub *subscription, versions map[string]string) {
	sub.restore(versions)
	if sub == &s.clusters && s.demand != nil {
		s.demand.restoreTargets(versions)
	}
	if sub == &s.listeners && len(versions) > 0 {
		s.config.outside.restoreListeners(versions)
		s.config.inspection.restore(versions)
		s.config.sockets.restore(versions)
		s.config.stale = true
	}
	if s.config.answered.restore(versions) {
		s.config.stale = true
		notify.Wake(s.wake)
	}
	if _, had := versions[precheckName]; had {
		s.config.usesPrecheck = true
		s.config.stale = true
	}
	if _, had := versions[readyListener]; had {
		s.config.accepted = true
		s.config.stale = true
	}
}

// account charges the memory that the proxy's requests make the stream keep to the connection's budget.
func (s *stream) account() {
	limits.Keep(s.ctx, s.endpointNames.bytes()+s.clusters.kept+s.listeners.kept)
}

func (s *stream) name() string { return s.inputs.client.Namespace + "/" + s.inputs.name }

// releaseTopics ends all subscriptions, after the last update.
func (s *stream) releaseTopics() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.topics.releaseHeld()
	for _, target := range s.targets() {
		s.topics.release(target)
	}
}
