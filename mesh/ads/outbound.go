package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	httpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/chancery-project/chancery/mesh"
)

// style is everything, besides the destination, that its resources depend on.
type style struct {
	trust    Trust
	explicit bool // the proxy has no capture
}

// dialed is an address that clients dial to reach a port of a destination.
type dialed struct {
	address netip.AddrPort
	port    uint16
	direct  bool // it is an endpoint of a headless service
}

func clusterName(destination string, port uint16) string { return fmt.Sprint(destination, ":", port) }

// destinationOf returns the destination that an EDS name belongs to.
func destinationOf(edsName string) string {
	name, _, _ := strings.CutLast(edsName, ":")
	return name
}

// portOf returns a port of a destination, or a port without endpoints if the destination lacks it.
func portOf(d *mesh.Destination, number uint16) *mesh.Port {
	for i := range d.Ports {
		if d.Ports[i].Number == number {
			return &d.Ports[i]
		}
	}
	return &mesh.Port{Number: number}
}

// outbound returns the clusters and endpoints of a destination as one client sees it.
func outbound(d *mesh.Destination, s style) *resources {
	r := new(resources)
	for i := range d.Ports {
		// A proxy with capture needs a preloaded destination's cluster from here only if it is dialed by name and not
		// forwarded. In the other cases, the cluster is among the proxy's own resources or belongs to a dial target.
		p := &d.Ports[i]
		if s.explicit || !d.Preloaded() || (d.DialedByName() && !forwarded(p)) {
			r.addPort(d, p, s.trust)
		}
	}
	return r
}

// addPort adds a port's cluster and endpoints.
func (r *resources) addPort(d *mesh.Destination, p *mesh.Port, t Trust) {
	name := clusterName(d.Name, p.Number)
	var c *clusterv3.Cluster
	switch ready := readyEndpoints(p); {
	case d.External != nil:
		c = externalCluster(name, d, p, t)
	case needsDNS(ready):
		c = inlineCluster(name, d, p, ready, t)
	default:
		c = r.addEDS(name, name+"#", d, p, ready, t)
	}
	r.clusters = append(r.clusters, newResource(name, c))
}

// addEDS adds a set of endpoints whose name has a prefix, and returns the cluster for it.
//
// Envoy always learns the accepted identities before the endpoints that have them, because the EDS name contains a
// digest of the cluster, and so of those identities. Envoy subscribes to it only once it has accepted that cluster, and
// keeps using the previous cluster, with the previous endpoints, until the answer arrives. No cluster ever sees an
// endpoint that was meant for other identities.
func (r *resources) addEDS(
	name, prefix string, d *mesh.Destination, p *mesh.Port, endpoints []mesh.Endpoint, t Trust,
) *clusterv3.Cluster {
	c := remoteCluster(name, clusterv3.Cluster_EDS)
	c.OutlierDetection = ejectUnreachable
	secure(c, d, p, t)
	eds := prefix + digest(pack(c))
	c.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{ServiceName: eds, EdsConfig: fromADS()}
	r.endpoints = append(r.endpoints, newResource(eds, rankedAssignment(eds, endpoints)))
	return c
}

// announceHTTP tells the server's proxy that a connection to a port without a declared protocol carries HTTP.
var announceHTTP = sync.OnceValue(func() *hcmv3.HttpFilter {
	return httpFilter("alpn", &httpstatev3.Config{OnRequestHeaders: []*statev3.FilterStateValue{
		filterState("envoy.network.application_protocols", alpnHTTP+","+alpnTCP),
	}})
})

// webPorts are customary for HTTP or HTTPS, and for no protocol in which the server speaks first. There, the proxy
// waits for the client: pools open connections before they need them, and those that were taken for TCP fail.
var webPorts = []uint16{80, 443, 3000, 5000, 8000, 8008, 8080, 8081, 8443, 8888, 9080, 9090}

// detected reports whether the client's proxy detects a port's protocol, to announce it to the server's.
func detected(p *mesh.Port) bool {
	return p.Protocol == mesh.Unknown && (p.TLS.Mode == mesh.Auto || p.TLS.Mode == mesh.MeshMutual)
}

// outboundListener returns a listener that leads to an upstream. It does not depend on endpoints or identities, so
// their changes drain no connection.
func outboundListener(address netip.AddrPort, to upstream, p *mesh.Port, log logLevel) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name: "outbound|" + address.String(), Address: addressOf(address), StatPrefix: "outbound",
		TrafficDirection: corev3.TrafficDirection_OUTBOUND,
	}
	logs := log.outbound()
	http := func(filters ...*hcmv3.HttpFilter) *listenerv3.FilterChain {
		m := to.http(logs, filters...)
		if p.RewriteHost {
			rewriteHost(m)
		}
		return &listenerv3.FilterChain{Filters: []*listenerv3.Filter{networkFilter("http", m)}}
	}
	switch {
	case p.Protocol == mesh.HTTP || p.Protocol == mesh.HTTP2:
		l.FilterChains = append(l.FilterChains, http())
	case detected(p):
		detect(l, httpInspector())
		if slices.Contains(webPorts, p.Number) {
			l.ListenerFiltersTimeout = noTimeout
		}
		chain := http(announceHTTP())
		chain.FilterChainMatch = &listenerv3.FilterChainMatch{ApplicationProtocols: plainHTTP}
		other := &listenerv3.FilterChain{Filters: to.tcp(logs)}
		other.Filters = slices.Insert(other.Filters, 0, announceLate())
		l.FilterChains = append(l.FilterChains, chain, other)
	default:
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{Filters: to.tcp(logs)})
	}
	return l
}

func tcpChain(cluster string, logs []*accesslogv3.AccessLog) *listenerv3.FilterChain {
	proxy := networkFilter("tcp", tcpProxy("outbound", cluster, logs))
	return &listenerv3.FilterChain{Filters: []*listenerv3.Filter{proxy}}
}
