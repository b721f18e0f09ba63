package ads

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/policy/wasm/hop"
)

// An upstream builds the proxies of an outbound listener, and so decides which cluster gets its connections.
type upstream interface {
	// tcp returns the filters of a TCP chain.
	tcp(logs []*accesslogv3.AccessLog) []*listenerv3.Filter
	// http returns a connection manager with some filters before its router.
	http(logs []*accesslogv3.AccessLog, filters ...*hcmv3.HttpFilter) *hcmv3.HttpConnectionManager
	// afterDetection returns the TCP proxy of detectingChain, and the format string of its cluster.
	afterDetection(logs []*accesslogv3.AccessLog) (cluster string, _ *tcpproxyv3.TcpProxy)
}

// fixedCluster leads to the cluster with this name.
type fixedCluster string

func (c fixedCluster) tcp(logs []*accesslogv3.AccessLog) []*listenerv3.Filter {
	return tcpChain(string(c), logs).Filters
}

func (c fixedCluster) http(logs []*accesslogv3.AccessLog, filters ...*hcmv3.HttpFilter) *hcmv3.HttpConnectionManager {
	return httpProxy("outbound", string(c), logs, filters...)
}

func (c fixedCluster) afterDetection(logs []*accesslogv3.AccessLog) (string, *tcpproxyv3.TcpProxy) {
	return either(protocolIs(hop.HTTP1, hop.HTTP2), c.httpHop(), string(c)), tcpProxy("outbound", string(c), logs)
}

// httpHop names the internal listener for the HTTP that is detected on the way to the cluster, and the hop to it.
func (c fixedCluster) httpHop() string { return "http|" + string(c) }

// dialedCluster leads to the inner cluster of the address that was dialed. If the proxy lacks that cluster, it requests
// it and waits.
type dialedCluster struct {
	awaitsDNS bool // the cluster's endpoints may not be resolved yet
}

func (c dialedCluster) tcp(logs []*accesslogv3.AccessLog) []*listenerv3.Filter {
	p := waitForCluster(tcpProxy("outbound", blockedCluster, logs))
	if c.awaitsDNS {
		awaitDNS(p)
	}
	return []*listenerv3.Filter{selectCluster(innerPrefix + dialedAddress), networkFilter("tcp", p)}
}

func (dialedCluster) http(logs []*accesslogv3.AccessLog, filters ...*hcmv3.HttpFilter) *hcmv3.HttpConnectionManager {
	wait := httpFilter("wait", &ondemandv3.OnDemand{
		Odcds: &ondemandv3.OnDemandCds{Source: lookups, Timeout: durationpb.New(lookupTimeout)},
	})
	m := httpProxy("outbound", blockedCluster, logs, filters...)
	m.HttpFilters = slices.Insert(m.HttpFilters, 0, wait)
	routeToCluster(m, innerPrefix+dialedAddress)
	return m
}

// afterDetection sends HTTP through the dialed address's hop again. HTTP/2 to a pod stays TCP; see direct.go.
func (dialedCluster) afterDetection(logs []*accesslogv3.AccessLog) (string, *tcpproxyv3.TcpProxy) {
	read := protocolIs(hop.HTTP1) + " || " + protocolIs(hop.HTTP2) + " && !" + isDirect
	return either(read, "", innerPrefix) + dialedAddress, waitForCluster(tcpProxy("outbound", blockedCluster, logs))
}
