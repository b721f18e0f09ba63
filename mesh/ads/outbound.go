package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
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

// outboundListener returns a listener that leads to an upstream. It does not depend on endpoints or identities, so
// their changes drain no connection. If the protocol is detected, a hop must lead HTTP back to this listener.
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
		return &listenerv3.FilterChain{Name: "http", Filters: []*listenerv3.Filter{networkFilter("http", m)}}
	}
	switch {
	case p.Protocol == mesh.HTTP || p.Protocol == mesh.HTTP2:
		l.FilterChains = append(l.FilterChains, http())
	case detected(p):
		l.FilterChains = append(l.FilterChains, detectingChain(to, p.Number, logs), http(refuseVacated()))
		l.FilterChainMatcher = ifDetected(l.FilterChains[1].Name, l.FilterChains[0].Name)
	default:
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{Filters: to.tcp(logs)})
	}
	return l
}

// addExplicit adds a listener at an address of its own. No hop can lead to that, so HTTP that it detects goes on to an
// internal listener.
func (r *resources) addExplicit(address netip.AddrPort, to fixedCluster, p *mesh.Port, log logLevel) {
	l := outboundListener(address, to, p, log)
	if name := to.httpHop(); detected(p) {
		l.FilterChains = l.FilterChains[:1]
		l.FilterChainMatcher = nil
		if !slices.ContainsFunc(r.listeners, func(x *resource) bool { return x.Name == name }) {
			asHTTP := &mesh.Port{Protocol: mesh.HTTP, RewriteHost: p.RewriteHost}
			r.addListener(makeInternal(outboundListener(address, to, asHTTP, log), name))
			r.addClusters(hopCluster(name, name))
		}
	}
	l.SocketOptions = probeOptions()
	r.addListener(l)
}

func tcpChain(cluster string, logs []*accesslogv3.AccessLog) *listenerv3.FilterChain {
	proxy := networkFilter("tcp", tcpProxy("outbound", cluster, logs))
	return &listenerv3.FilterChain{Filters: []*listenerv3.Filter{proxy}}
}
