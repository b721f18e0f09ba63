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
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	cdsv3 "github.com/envoyproxy/go-control-plane/envoy/service/cluster/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/sds/socket"
)

// An on-demand proxy names the addresses that it dials on two more kinds of streams: it asks for missing clusters over
// CDS, and reports its connections as an access log. Neither is answered. They add loads to its ADS stream.
const (
	// useLogName is the name of that log, and the gRPC metadata that marks its streams.
	useLogName = "chancery-outbound"

	defaultKeepUnused = 15 * time.Minute
	// longestUseInterval is how often a proxy reports each open connection. It is below lookupTimeout, so a connection
	// whose other signals were lost is only delayed.
	longestUseInterval = 20 * time.Second

	// maxReplayed is the longest list of names that is served when a proxy reconnects. The list has all that it ever
	// asked for, and does not show which are still awaited.
	maxReplayed = 2048
)

// proxyID tells the on-demand proxies apart. The caller is known from the kernel, so no pod can ask for another.
type proxyID struct {
	caller string
	pid    int32
	ips    key
}

func proxyIDOf(ctx context.Context, p *Proxy) proxyID {
	peer, _ := socket.PeerOf(ctx)
	return proxyID{peer.Caller(), peer.PID, keyOf(fmt.Sprint(p.IPs))}
}

// attach makes a stream the one that serves its proxy's asks, until the returned function is called.
func (s *Server) attach(st *stream, node *corev3.Node) (detach func()) {
	id := proxyIDOf(st.ctx, st.own.proxy)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.callers[id.caller] == nil {
		s.callers[id.caller] = new(atomic.Int32)
	}
	streams := s.callers[id.caller]
	streams.Add(1)
	st.startOnDemand(node, streams)
	s.onDemand[id] = st
	s.attached.Notify()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.onDemand[id] == st {
			delete(s.onDemand, id)
		}
		if streams.Add(-1) == 0 {
			delete(s.callers, id.caller)
		}
	}
}

// identify returns the proxy that a node describes.
func identify(ctx context.Context, node *corev3.Node) (proxyID, error) {
	p, err := proxyOf(node)
	if err != nil {
		return proxyID{}, status.Error(codes.InvalidArgument, err.Error())
	}
	return proxyIDOf(ctx, p), nil
}

// streamOf waits for a proxy's ADS stream.
func (s *Server) streamOf(ctx context.Context, id proxyID) (*stream, error) {
	for {
		s.mu.Lock()
		st, attached := s.onDemand[id], s.attached.Next()
		s.mu.Unlock()
		if st != nil && st.ctx.Err() == nil {
			return st, nil
		}
		select {
		case <-attached:
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// clusterAsks is the CDS service.
type clusterAsks struct {
	cdsv3.UnimplementedClusterDiscoveryServiceServer
	server *Server
}

// DeltaClusters takes in a proxy's asks. It ends with the ADS stream, so that the proxy repeats them for the next one.
func (c clusterAsks) DeltaClusters(conn cdsv3.ClusterDiscoveryService_DeltaClustersServer) error {
	ctx := conn.Context()
	if _, err := c.server.attest(ctx); err != nil {
		return err
	}
	r, err := conn.Recv()
	if err != nil {
		return err
	}
	id, err := identify(ctx, r.GetNode())
	if err != nil {
		return err
	}
	names := r.GetResourceNamesSubscribe()
	if len(names) > maxReplayed {
		names = nil
	}
	st, err := c.server.streamOf(ctx, id)
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	go func() { failed <- takeAsks(conn, st, names) }()
	select {
	case err := <-failed:
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	case <-st.ctx.Done():
		return status.Error(codes.Unavailable, "the proxy's ADS stream has closed")
	}
}

func takeAsks(conn cdsv3.ClusterDiscoveryService_DeltaClustersServer, st *stream, names []string) error {
	for {
		for _, name := range names {
			if a, inner, ok := parseClusterName(name); ok {
				if err := st.want(conn.Context(), a, inner); err != nil {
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

// useReports is the access log service.
type useReports struct {
	alsv3.UnimplementedAccessLogServiceServer
	server *Server
	other  alsv3.AccessLogServiceServer // for other logs; may be nil
}

// StreamAccessLogs takes in the connections of one of a proxy's threads.
func (u *useReports) StreamAccessLogs(conn alsv3.AccessLogService_StreamAccessLogsServer) error {
	ctx := conn.Context()
	if u.other != nil && len(metadata.ValueFromIncomingContext(ctx, useLogName)) == 0 {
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
	for ; err == nil; m, err = conn.Recv() {
		for _, e := range m.GetTcpLogs().GetLogEntry() {
			a := e.GetCommonProperties().GetDownstreamLocalAddress().GetSocketAddress()
			ip, err := netip.ParseAddr(a.GetAddress())
			if err != nil || ip.Zone() != "" {
				continue
			}
			if err := u.server.use(ctx, id, netip.AddrPortFrom(ip, uint16(a.GetPortValue()))); err != nil {
				return err
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return conn.SendAndClose(new(alsv3.StreamAccessLogsResponse))
	}
	return err
}

// use passes an address to a proxy's current ADS stream, or to its next one.
func (s *Server) use(ctx context.Context, id proxyID, a netip.AddrPort) error {
	for {
		st, err := s.streamOf(ctx, id)
		if err != nil || st.want(ctx, a, false) == nil {
			return err
		}
		if ctx.Err() != nil {
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

// sharingLogs is a registrar that hands an access log service to useReports: a gRPC server can have only one.
type sharingLogs struct {
	grpc.ServiceRegistrar
	reports *useReports
}

func (r sharingLogs) RegisterService(desc *grpc.ServiceDesc, impl any) {
	if desc.ServiceName == alsv3.AccessLogService_ServiceDesc.ServiceName {
		r.reports.other, _ = impl.(alsv3.AccessLogServiceServer)
		return
	}
	r.ServiceRegistrar.RegisterService(desc, impl)
}
