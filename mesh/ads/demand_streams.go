package ads

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	cdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds/socket"
)

// An on-demand proxy gets clusters only for the addresses that its application dials. It tells the agent about those
// addresses on two kinds of streams, beside its ADS stream:
//   - On a CDS stream, it requests each cluster that a connection is waiting for.
//   - On access log streams, it reports its connections, which shows which addresses are still in use.
//
// The agent sends no resources on these streams. It adds each address to the proxy's ADS stream as a dialTarget, and
// the clusters arrive there.
const (
	// usageLogName is the name of the access log for those reports, and the key of the gRPC metadata that marks its
	// streams.
	usageLogName = "chancery-outbound"

	defaultKeepUnused = 15 * time.Minute

	// maxReplayed limits the cluster names in the first request of a CDS stream; a longer list is ignored. A proxy that
	// reconnects lists every name that it has ever requested, and does not say which ones a connection is waiting for.
	maxReplayed = 2048
)

// proxyID links the CDS, RDS and access log streams of a proxy to its ADS stream. The kernel identifies the caller, so a pod
// cannot request clusters for another pod's proxy.
type proxyID struct {
	caller string
	pid    int32
	ips    key // a hash of the proxy's addresses and explicit listeners
}

func proxyIDOf(ctx context.Context, p *Proxy) proxyID {
	peer, _ := socket.PeerOf(ctx)
	return proxyID{peer.Caller(), peer.PID, keyOf(fmt.Sprint(p.IPs, p.Inbound, p.Outbound))}
}

// attach makes st the ADS stream that gets its proxy's requests and reports, until detach is called.
func (s *Server) attach(st *stream) (detach func()) {
	id := proxyIDOf(st.ctx, st.inputs.proxy)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.callers[id.caller] == nil {
		s.callers[id.caller] = new(atomic.Int32)
	}
	streams := s.callers[id.caller]
	streams.Add(1)
	if st.inputs.proxy.captured() {
		st.startOnDemand(streams)
	}
	s.byProxy[id] = st
	s.attached.Notify()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.byProxy[id] == st {
			delete(s.byProxy, id)
		}
		if streams.Add(-1) == 0 {
			delete(s.callers, id.caller)
		}
	}
}

// identify returns the ID of the proxy that sent an xDS node description.
func identify(ctx context.Context, node *corev3.Node) (proxyID, error) {
	p, err := proxyOf(node)
	if err != nil {
		return proxyID{}, refusedError(err)
	}
	return proxyIDOf(ctx, p), nil
}

// streamOf returns a proxy's ADS stream. If the proxy has none, it waits for one.
func (s *Server) streamOf(ctx context.Context, id proxyID) (*stream, error) {
	for {
		s.mu.Lock()
		st := s.byProxy[id]
		attached := s.attached.Next()
		s.mu.Unlock()
		if st != nil && st.ctx.Err() == nil {
			return st, nil
		}
		if !clock.Await(ctx, attached) {
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

var errADSClosed = status.Error(codes.Unavailable, "the proxy's ADS stream has closed")

// firstRequest attests the caller of a stream beside ADS, and returns its first request and its ADS stream.
func firstRequest[R interface{ GetNode() *corev3.Node }](s *Server, conn interface {
	Recv() (R, error)
	Context() context.Context
}) (r R, st *stream, err error) {
	ctx := conn.Context()
	if _, err := s.attest(ctx); err != nil {
		return r, nil, err
	}
	if r, err = conn.Recv(); err != nil {
		return r, nil, err
	}
	id, err := identify(ctx, r.GetNode())
	if err != nil {
		return r, nil, err
	}
	st, err = s.streamOf(ctx, id)
	return r, st, err
}

// clusterRequests is the CDS service, which receives the names of the clusters that a proxy lacks.
type clusterRequests struct {
	cdsv3.UnimplementedClusterDiscoveryServiceServer
	server *Server
}

// DeltaClusters passes a proxy's cluster requests to its ADS stream. When that stream closes, this one closes too. The
// proxy then reconnects and repeats the requests, which reach its next ADS stream.
func (c clusterRequests) DeltaClusters(conn cdsv3.ClusterDiscoveryService_DeltaClustersServer) error {
	r, st, err := firstRequest(c.server, conn)
	if err != nil {
		return err
	}
	names := r.GetResourceNamesSubscribe()
	if len(names) > maxReplayed {
		names = nil
	}
	failed := make(chan error, 1)
	go func() { failed <- forwardRequests(conn, st, names) }()
	select {
	case err := <-failed:
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	case <-st.ctx.Done():
		return errADSClosed
	}
}

// forwardRequests passes the addresses in names to st, and then those of each further request.
func forwardRequests(conn cdsv3.ClusterDiscoveryService_DeltaClustersServer, st *stream, names []string) error {
	for {
		for _, name := range names {
			if a, inner, ok := parseClusterName(name); ok {
				if err := st.request(conn.Context(), a, inner); err != nil {
					return err
				}
			}
		}
		r, err := conn.Recv()
		if err != nil {
			return err
		}
		names = r.GetResourceNamesSubscribe()
	}
}

// usageReports is the access log service, which receives the reports of open connections.
type usageReports struct {
	alsv3.UnimplementedAccessLogServiceServer
	server *Server
	other  alsv3.AccessLogServiceServer // handles the streams of all other access logs; may be nil
}

// StreamAccessLogs receives the reports that concern a proxy's ADS stream: addresses in use, open connections to the
// outside, dropped connections, and the protocols that the application answers. Each worker thread of a proxy has a
// stream of its own.
func (u *usageReports) StreamAccessLogs(conn alsv3.AccessLogService_StreamAccessLogsServer) error {
	ctx := conn.Context()
	if u.other != nil && len(metadata.ValueFromIncomingContext(ctx, usageLogName)) == 0 {
		return u.other.StreamAccessLogs(conn)
	}
	if _, err := u.server.attest(ctx); err != nil {
		return err
	}
	m, err := conn.Recv()
	if err != nil {
		return err
	}
	id, err := identify(ctx, m.GetIdentifier().GetNode())
	// The log's name selects the handler of its entries.
	take := u.server.markUsed
	switch m.GetIdentifier().GetLogName() {
	case outsideLogName:
		take = u.server.reviewOutside
	case answersLogName:
		take = u.server.takeAnswer
	case droppedLogName:
		take = u.server.takeDropped
	case othersLogName:
		take = u.server.takeOther
	}
	for ; err == nil; m, err = conn.Recv() {
		for _, e := range m.GetTcpLogs().GetLogEntry() {
			if err := take(ctx, id, e.GetCommonProperties()); err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return conn.SendAndClose(new(alsv3.StreamAccessLogsResponse))
	}
	return err
}

// markUsed passes a dialed address to a proxy's ADS stream. If that stream closes first, it waits for the next one.
func (s *Server) markUsed(ctx context.Context, id proxyID, e *datav3.AccessLogCommon) error {
	a := addrPortOf(e.GetDownstreamLocalAddress())
	if !a.IsValid() || a.Addr().Zone() != "" {
		return nil
	}
	for {
		st, err := s.streamOf(ctx, id)
		if err != nil || st.request(ctx, a, false) == nil {
			return err
		}
		if ctx.Err() != nil {
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

// sharedLogRegistrar lets another component register an access log service, although a gRPC server can have only one.
// It puts that service behind usageReports, and registers all other services as usual.
type sharedLogRegistrar struct {
	grpc.ServiceRegistrar
	reports *usageReports
}

// RegisterService registers a service, or hands it to usageReports if it is the access log service.
func (r sharedLogRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	if desc.ServiceName == alsv3.AccessLogService_ServiceDesc.ServiceName {
		r.reports.other, _ = impl.(alsv3.AccessLogServiceServer)
		return
	}
	r.ServiceRegistrar.RegisterService(desc, impl)
}

// startOnDemand prepares the stream for a proxy that gets its destinations on demand.
func (s *stream) startOnDemand(streams *atomic.Int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.demand = &demand{
		catalog: &s.server.catalog, keepUnused: s.server.cfg.KeepUnused, clusters: &s.clusters, topics: &s.topics,
		targets: map[key]*dialTarget{}, streams: streams,
	}
	s.clusters.held = map[string]string{}
	// The interval is shorter than lookupTimeout. So if the CDS request and the first report of a connection are lost,
	// its cluster still arrives in time.
	s.config.usageInterval = min(reportEvery, s.server.cfg.KeepUnused/4)
}

// targets returns the proxy's dial targets, or nil if the proxy is not on demand.
func (s *stream) targets() map[key]*dialTarget {
	if s.demand == nil {
		return nil
	}
	return s.demand.targets
}

// request makes sure that the proxy gets the clusters of an address. If the address is new and the stream is at one of
// its limits, request blocks until there is room, ctx is canceled or the stream closes.
func (s *stream) request(ctx context.Context, a netip.AddrPort, inner bool) error {
	for d := s.demand; d != nil; {
		s.mu.Lock()
		refreshed := d.refreshed.Next()
		full := d.targets[keyOf(a.String())] == nil && !d.hasRoomFor(a)
		if !full && d.touch(a, inner) {
			notify.Wake(s.wake)
		}
		s.mu.Unlock()
		if !full {
			return nil
		}
		select {
		case <-refreshed:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}
	return nil
}
