package ads

import (
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/gateway"
)

// solSocket and soPriority are Linux's SOL_SOCKET and SO_PRIORITY. Traffic is captured only there.
const solSocket, soPriority = 1, 12

// applicationCluster connects to the address that the client dialed, from a source that capture lets pass. It asks the
// pod's rules to show the application a remote address instead. A gateway keeps the source, because its application
// trusts that address to name the client in a header.
func applicationCluster(proxy *Proxy, edge gateway.Edge) *clusterv3.Cluster {
	c := toApplication(newCluster(inboundCluster, clusterv3.Cluster_ORIGINAL_DST))
	source := func(version netip.Addr) *corev3.SocketAddress {
		return socketAddress(capture.ProxySource(version).String(), 0)
	}
	bind := c.UpstreamBindConfig
	bind.SourceAddress = source(netip.IPv4Unspecified())
	if proxy.hasIPv6() {
		bind.ExtraSourceAddresses = []*corev3.ExtraSourceAddress{{Address: source(netip.IPv6Unspecified())}}
	}
	if !edge.Gateway {
		// The translation lasts only while the kernel tracks the connection, which its keepalive ensures.
		bind.SocketOptions = append(bind.SocketOptions, &corev3.SocketOption{
			Level: solSocket, Name: soPriority, Value: &corev3.SocketOption_IntValue{IntValue: capture.RemotePriority},
		})
	}
	return c
}
