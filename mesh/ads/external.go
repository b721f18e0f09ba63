package ads

import (
	"cmp"
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh"
)

// externalCluster returns a cluster for endpoints of an external destination. Each backend has its own transport: its
// TLS settings, or for endpoints of the egress, mesh mTLS with its server name.
func externalCluster(name string, d *mesh.Destination, p *mesh.Port, t Trust) *clusterv3.Cluster {
	c := clusterOf(name, p.Endpoints, t)
	var endpoints []*endpointv3.LbEndpoint
	for i := range d.External.Backends {
		b := &d.External.Backends[i]
		before := len(endpoints)
		mark := textStruct(backendTag, b.Name)
		viaEgress := false
		for _, e := range p.Endpoints {
			if e.Backend == b.Name {
				lb := endpointAt(hostPort(e.Address, e.Port))
				lb.GetEndpoint().Hostname = hostHeader(b.Address)
				lb.Metadata = metadataOf(socketMatch, mark)
				endpoints = append(endpoints, lb)
				viaEgress = e.MTLS
			}
		}
		if len(endpoints) == before { // no endpoint leads to this backend
			continue
		}
		// The endpoints of one backend are either the backend itself or, if they use mTLS, those of the egress.
		socket := backendSocket(b)
		if viaEgress {
			socket = meshClient(t, d.Identities, b.SNI(), p.Protocol)
			markCluster(c, clusterName(d.Name, p.Number), t)
			c.CircuitBreakers = noRetries()
		}
		c.TransportSocketMatches = append(c.TransportSocketMatches,
			&clusterv3.Cluster_TransportSocketMatch{Name: b.Name, Match: mark, TransportSocket: socket})
	}
	c.LoadAssignment = assignment(name, endpoints)
	c.LoadAssignment.Policy = anyEndpointSuffices
	return c
}

// The metadata of an endpoint outside the mesh names its backend, for its transport and for reports.
const socketMatch, backendTag = "envoy.transport_socket_match", "backend"

// socketOf returns the transport for direct connections to a port's first endpoint.
func socketOf(d *mesh.Destination, p *mesh.Port, t Trust) *corev3.TransportSocket {
	if d.External != nil {
		return externalCluster("", d, p, t).TransportSocketMatches[0].TransportSocket
	}
	return cmp.Or(inlineCluster("", d, p, nil, t).TransportSocket, rawSocket())
}

// hostHeader returns an address as the Host header has it, with brackets around an IPv6 address.
func hostHeader(address string) string {
	if ip, _ := netip.ParseAddr(address); ip.Is6() {
		return "[" + address + "]"
	}
	return address
}

// backendSocket returns the transport for direct connections to an external backend. It is fileClient's, with the
// backend's inline CA and its renegotiation setting. The server's name is checked only if the backend lists SANs.
func backendSocket(b *mesh.Backend) *corev3.TransportSocket {
	if b.TLS.Mode == mesh.Disable {
		return rawSocket()
	}
	socket := fileClient(b.TLS, "", true)
	c := new(tlsv3.UpstreamTlsContext)
	if socket.GetTypedConfig().UnmarshalTo(c) != nil || b.TLS.SkipVerify {
		return socket
	}
	validation := validationOf(c)
	if b.CA != "" {
		validation.TrustedCa = inlineText(b.CA)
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
