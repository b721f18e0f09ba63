package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// Names of a proxy's own resources.
const (
	inboundCluster     = "inbound"
	passthroughCluster = "passthrough"
	blockedCluster     = "blocked"
	captureListener    = "outbound"
	readyListener      = "ready"
)

// proxyConfig assembles a proxy's own resources: its listeners, and the clusters that it shares with no other proxy. It
// holds what must last from one build to the next. The stream's mutex guards it.
type proxyConfig struct {
	stale    bool // the resources must be built again
	accepted bool // the proxy has accepted its first configuration
	modes    modeHistory
	answered answers
	outside  outsidePorts

	inspection inspection
	sockets    formerSockets
	// usesPrecheck stays set after the last policy has gone, because removing chains would drain their connections.
	usesPrecheck bool
	// unsupported says what a waypoint cannot serve, or is empty.
	unsupported string

	// These are for an on-demand proxy; see dispatchBuilder.
	publicRanges  []netip.Prefix
	usageInterval time.Duration
}

// build returns the proxy's own resources.
func (c *proxyConfig) build(in *proxyInputs) *resources {
	r := new(resources)
	proxy := in.proxy
	set := in.policies.Set()
	c.usesPrecheck = c.usesPrecheck || restrictsAnyPort(set)
	c.inspection.begin(c.accepted)
	inbound := c.newInboundBuilder(in)
	hosts := newNamedHosts(in, &c.outside)
	if proxy.captured() {
		r.addClusters(withTwin(proxy, c.answered.listIn(applicationCluster(proxy, set.Workload.Edge())))...)
		r.addClusters(remoteCluster(passthroughCluster, clusterv3.Cluster_ORIGINAL_DST))
		r.addClusters(newCluster(blockedCluster, clusterv3.Cluster_STATIC))
		r.addReachable(proxy, inbound.captured())
		dispatch := dispatchBuilder{
			proxy: proxy, egress: in.settings.Egress, outside: &c.outside, hosts: hosts,
			publicRanges: c.publicRanges, usageInterval: c.usageInterval,
		}
		dispatch.addTo(r)
	}
	for _, port := range proxy.Inbound {
		name := fmt.Sprintf("inbound|%d||", port.Port)
		cluster := toApplication(staticCluster(name, hostPort(loopback.String(), port.Port)))
		r.addClusters(withTwin(proxy, c.answered.listIn(cluster))...)
		r.addReachable(proxy, inbound.explicit(port, name))
	}
	for _, out := range proxy.Outbound {
		p := &mesh.Port{Protocol: mesh.TCP} // without a cluster, connections are closed
		if d := in.related[out.Destination]; d != nil {
			p = portOf(d.For(in.client), out.Port)
		}
		to := fixedCluster(clusterName(out.Destination, out.Port))
		r.addExplicit(out.Listen, to, p, proxy.logLevel())
	}
	hosts.addForwarding(r)
	if port := in.egressPort(); port != 0 {
		newEgressBuilder(in).addTo(r, port)
	}
	if proxy.Waypoint {
		r.addClusters(remoteCluster(podsCluster, clusterv3.Cluster_ORIGINAL_DST))
		waypoint := waypointBuilder{inputs: in, filters: inbound.filters, precheck: inbound.precheck}
		l, unsupported := waypoint.listener()
		c.unsupported = unsupported
		r.addReachable(proxy, l)
	}
	for _, a := range set.Authorizations {
		if p, known := set.Mesh.Providers[a.Provider]; known && a.Action == policy.Custom {
			if cluster := in.providerCluster(p); cluster != nil {
				r.addClusters(cluster)
			}
		}
	}
	if c.accepted && proxy.Ready.IsValid() {
		r.addReachable(proxy, readiness(proxy))
	}
	// These calls edit the listeners above. The marks come last, because an edit gives a listener a new version.
	r.addHandshakeLogs()
	addCounters(proxy, r)
	addPeerReports(proxy, r)
	addOutsideReports(in, r)
	inbound.precheck.addTo(r)
	c.sockets.keepIn(r)
	c.inspection.mark(r)
	c.answered.mark(r)
	r.markListeners()
	return r
}

func (c *proxyConfig) newInboundBuilder(in *proxyInputs) *inboundBuilder {
	set := in.policies.Set()
	edge := set.Workload.Edge()
	filters := &inboundFilters{set: set, edge: edge, waypoint: in.proxy.Waypoint, logs: newInboundLogger(in)}
	return &inboundBuilder{
		proxy: in.proxy, trust: in.trust, declaredProtocols: in.declaredProtocols, filters: filters,
		inspection: &c.inspection,
		selector:   &chainSelector{set: set, edge: edge, modes: &c.modes, answered: &c.answered},
		precheck:   &precheckBuilder{proxy: in.proxy, filters: filters, used: c.usesPrecheck},
	}
}

// addClusters adds the clusters whose names are new.
func (r *resources) addClusters(all ...*clusterv3.Cluster) {
	for _, c := range all {
		if !slices.ContainsFunc(r.clusters, func(x *resource) bool { return x.Name == c.Name }) {
			r.clusters = append(r.clusters, newResource(c.Name, c))
		}
	}
}

// addReachable adds a listener whose clients may be outside the pod.
func (r *resources) addReachable(proxy *Proxy, l *listenerv3.Listener) {
	l.SocketOptions = listenOptions(proxy.captured())
	r.addListener(l)
}

func (r *resources) addListener(l *listenerv3.Listener) {
	l.PerConnectionBufferLimitBytes = bufferLimit
	r.listeners = append(r.listeners, newResource(l.Name, l))
}

// alsoListen adds an IPv6 address to a listener, if the pod has IPv6.
func alsoListen(proxy *Proxy, l *listenerv3.Listener, a netip.AddrPort) {
	if proxy.hasIPv6() {
		l.AdditionalAddresses = []*listenerv3.AdditionalAddress{{Address: addressOf(a)}}
	}
}

// readiness returns the listener that answers /healthz/ready, and serves the metrics.
func readiness(proxy *Proxy) *listenerv3.Listener {
	m := &hcmv3.HttpConnectionManager{
		StatPrefix: readyListener, HttpFilters: []*hcmv3.HttpFilter{router()},
		RouteSpecifier: routes(append(proxy.metricsRoutes(), &routev3.Route{
			Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: "/healthz/ready"}},
			Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 200}},
		})...),
	}
	l := &listenerv3.Listener{
		Name: readyListener, Address: addressOf(proxy.Ready),
		FilterChains: []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{networkFilter("http", m)}}},
	}
	if proxy.Ready.Addr() == netip.IPv4Unspecified() {
		alsoListen(proxy, l, netip.AddrPortFrom(netip.IPv6Unspecified(), proxy.Ready.Port()))
	}
	return l
}
