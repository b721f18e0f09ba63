package ads

import (
	"net/netip"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy/gateway"
)

// solSocket and soPriority are Linux's SOL_SOCKET and SO_PRIORITY. Traffic is captured only there.
const solSocket, soPriority = 1, 12

// trackingRefresh is the idle time, in seconds, after which a connection to the application is probed. The translation
// of its source lasts only while the kernel tracks it, which ends after 60 s of silence if one side has closed.
const trackingRefresh = 20

// applicationCluster connects to the address that the client dialed, from a source that capture lets pass. It asks the
// pod's rules to show the application a remote address instead. A gateway keeps the source, because its application
// trusts that address to name the client in a header.
func applicationCluster(proxy *Proxy, edge gateway.Edge) *clusterv3.Cluster {
	c := toApplication(newCluster(inboundCluster, clusterv3.Cluster_ORIGINAL_DST))
	source := func(version netip.Addr) *corev3.SocketAddress {
		return socketAddress(capture.ProxySource(version).String(), 0)
	}
	bind := &corev3.BindConfig{SourceAddress: source(netip.IPv4Unspecified())}
	if proxy.hasIPv6() {
		bind.ExtraSourceAddresses = []*corev3.ExtraSourceAddress{{Address: source(netip.IPv6Unspecified())}}
	}
	if !edge.Gateway {
		bind.SocketOptions = []*corev3.SocketOption{{
			Level: solSocket, Name: soPriority, Value: &corev3.SocketOption_IntValue{IntValue: capture.RemotePriority},
		}}
		c.UpstreamConnectionOptions = &clusterv3.UpstreamConnectionOptions{
			TcpKeepalive: &corev3.TcpKeepalive{KeepaliveTime: wrapperspb.UInt32(trackingRefresh)},
		}
	}
	c.UpstreamBindConfig = bind
	return c
}
