package ads

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/mesh"
)

// externalCluster returns a cluster for endpoints of an external destination. Each backend has its own transport: its
// TLS settings, or for endpoints of the egress, mesh mTLS with its server name.
func externalCluster(name string, d *mesh.Destination, p *mesh.Port, t Trust) *clusterv3.Cluster {
	c := clusterOf(name, p.Endpoints)
	var endpoints []*endpointv3.LbEndpoint
	for i := range d.External.Backends {
		b, before := &d.External.Backends[i], len(endpoints)
		mark := &structpb.Struct{Fields: map[string]*structpb.Value{"backend": structpb.NewStringValue(b.Name)}}
		viaEgress := false
		for _, e := range p.Endpoints {
			if e.Backend == b.Name {
				lb := endpointAt(hostPort(e.Address, e.Port))
				lb.GetEndpoint().Hostname = hostHeader(b.Address)
				lb.Metadata = &corev3.Metadata{
					FilterMetadata: map[string]*structpb.Struct{"envoy.transport_socket_match": mark},
				}
				endpoints, viaEgress = append(endpoints, lb), e.MTLS
			}
		}
		if len(endpoints) == before {
			continue
		}
		socket := backendSocket(b)
		if viaEgress {
			socket, c.CircuitBreakers = meshClient(t, d.Identities, b.SNI(), p.Protocol), noRetries()
		}
		c.TransportSocketMatches = append(c.TransportSocketMatches,
			&clusterv3.Cluster_TransportSocketMatch{Name: b.Name, Match: mark, TransportSocket: socket})
	}
	c.LoadAssignment = assignment(name, endpoints)
	c.LoadAssignment.Policy = anyEndpointSuffices
	return c
}

func hostHeader(address string) string {
	if ip, _ := netip.ParseAddr(address); ip.Is6() {
		return "[" + address + "]"
	}
	return address
}

// backendSocket returns the transport for connections to an external backend itself.
func backendSocket(b *mesh.Backend) *corev3.TransportSocket {
	if b.TLS.Mode == mesh.Disable {
		return rawSocket()
	}
	socket, c := fileClient(b.TLS, ""), new(tlsv3.UpstreamTlsContext)
	if socket.GetTypedConfig().UnmarshalTo(c) != nil || c.GetCommonTlsContext().GetValidationContext() == nil {
		return socket
	}
	validation := c.CommonTlsContext.GetValidationContext()
	if b.CA != "" {
		validation.TrustedCa = &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: b.CA}}
	}
	if len(b.TLS.SANs) == 0 {
		validation.MatchTypedSubjectAltNames = nil
	}
	c.AllowRenegotiation = b.Renegotiate
	return tlsSocket(c)
}

// rewriteHost makes a connection manager send the host name of the endpoint that it picks.
func rewriteHost(m *hcmv3.HttpConnectionManager) {
	auto := &routev3.RouteAction_AutoHostRewrite{AutoHostRewrite: wrapperspb.Bool(true)}
	for _, r := range m.GetRouteConfig().VirtualHosts[0].Routes {
		if r.Match.GetConnectMatcher() == nil {
			r.GetRoute().HostRewriteSpecifier = auto
		}
	}
}

// namedListeners returns a listener for each port of the destinations that are dialed by name. It gets the captured
// connections to that port that no other listener takes.
func (o *own) namedListeners() (all []*listenerv3.Listener) {
	byPort := o.namedPorts()
	for _, port := range slices.Sorted(maps.Keys(byPort)) {
		all = append(all, o.namedListener(port, byPort[port]))
	}
	return all
}

// namedPorts returns the destinations that are dialed by name, by port. Envoy rejects a listener that has a name twice,
// so only the first destination with each name is kept.
func (o *own) namedPorts() map[uint16][]*mesh.Destination {
	type hostPort struct {
		host string
		port uint16
	}
	byPort, taken := map[uint16][]*mesh.Destination{}, map[hostPort]bool{}
	for _, d := range slices.SortedFunc(maps.Values(o.related), func(x, y *mesh.Destination) int {
		return cmp.Or(x.NameRank()-y.NameRank(), cmp.Compare(x.Name, y.Name))
	}) {
		if !d.DialedByName() || !d.ExistsFor(o.client) {
			continue
		}
		for _, p := range d.Ports {
			if at := (hostPort{d.DialedName(), p.Number}); !taken[at] {
				taken[at], byPort[p.Number] = true, append(byPort[p.Number], d)
			}
		}
	}
	for _, port := range []uint16{OutboundPort, InboundPort, o.proxy.Ready.Port(), o.egressPort()} {
		delete(byPort, port)
	}
	return byPort
}

// namedListener recognizes destinations by the Host of a request or by the TLS server name. The proxy resolves that
// name itself, so a client gains nothing by sending it to another address.
func (o *own) namedListener(port uint16, all []*mesh.Destination) *listenerv3.Listener {
	logs, unknown := outboundLogs(o.proxy.NoAccessLog), o.unknownCluster()
	address := netip.AddrPortFrom(netip.IPv4Unspecified(), port)
	l := &listenerv3.Listener{
		Name: "outbound|" + address.String(), Address: addressOf(address), StatPrefix: "outbound",
		TrafficDirection: corev3.TrafficDirection_OUTBOUND, BindToPort: wrapperspb.Bool(false),
		DefaultFilterChain: tcpChain(unknown, logs),
	}
	o.alsoListen(l, netip.AddrPortFrom(netip.IPv6Unspecified(), port))
	detectOutbound(l, port, tlsInspector(), httpInspector())
	l.DefaultFilterChain.Filters = withGuard(l.DefaultFilterChain.Filters) // a late request must not pass through
	m := httpProxy("outbound", unknown, logs)
	for _, d := range all {
		host, cluster := d.DialedName(), clusterName(d.Name, port)
		if d.OnlyRefuses() {
			cluster = blockedCluster
		}
		v := httpProxy("", cluster, nil).GetRouteConfig().VirtualHosts[0]
		if host == mesh.AnyHost {
			m.GetRouteConfig().VirtualHosts[0] = v
			l.DefaultFilterChain = tcpChain(cluster, logs)
			chain := tcpChain(unknown, logs)
			chain.FilterChainMatch = &listenerv3.FilterChainMatch{TransportProtocol: "tls"}
			l.FilterChains = append(l.FilterChains, chain)
			continue
		}
		v.Name = host
		v.Domains = []string{host, fmt.Sprint(host, ":", port), host + ".", fmt.Sprint(host, ".:", port)}
		m.GetRouteConfig().VirtualHosts = append(m.GetRouteConfig().VirtualHosts, v)
		chain := tcpChain(cluster, logs)
		chain.FilterChainMatch = &listenerv3.FilterChainMatch{ServerNames: []string{host}}
		if portOf(d, port).Protocol == mesh.TCP {
			l.FilterChains = append(l.FilterChains, chain)
		}
	}
	l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{
		FilterChainMatch: &listenerv3.FilterChainMatch{TransportProtocol: "raw_buffer",
			ApplicationProtocols: plainHTTP},
		Filters: []*listenerv3.Filter{networkFilter("http", m)},
	})
	return l
}
