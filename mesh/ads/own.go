package ads

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

// Names of a proxy's own resources.
const (
	inboundCluster     = "inbound"
	passthroughCluster = "passthrough"
	blockedCluster     = "blocked"
	captureListener    = "outbound"
	readyListener      = "ready"
)

// own holds the inputs of a proxy's own resources: its listeners, and the clusters that it shares with no other proxy.
// The stream's mutex guards it.
type own struct {
	proxy    *Proxy
	mldsa    bool   // see xds.AcceptsMLDSA
	name     string // of the pod
	client   mesh.Client
	trust    Trust
	policies *policy.Effective
	modes    modeHistory
	settings mesh.Settings
	// related are the destinations for which relates holds, by name, as they are in the table.
	related map[string]*mesh.Destination
	// sortOutside derives the next two from settings and related. passthrough is set if connections to unknown
	// addresses are let through. ports has the destinations outside the mesh, by port.
	passthrough bool
	ports       map[uint16]*outsidePort
	// listening has outsidePort.waits for each port on which the proxy has a listener for names.
	listening map[uint16]bool
	// unsupported says what a waypoint cannot serve, or is empty.
	unsupported string
	precheck    precheckState
	answered    answers
	// ready is set once the proxy has accepted its first configuration.
	ready bool

	// The rest are for an on-demand proxy; see ranges.go and onDemandChain.
	publicRanges  []netip.Prefix // the public ranges for which it requests clusters
	usageInterval time.Duration  // how often it reports each open outbound connection
}

// relates reports whether the proxy's own resources depend on a destination.
func (o *own) relates(d *mesh.Destination) bool {
	return o.dials(d.Name) || len(o.servedPorts(d)) > 0 || o.needsWhole(d)
}

// unaffected reports whether the proxy's own resources stay the same when a related destination is replaced. That is so
// if only the endpoints of other pods change, as they do all the time.
func (o *own) unaffected(old, next *mesh.Destination) bool {
	withoutEndpoints := func(d mesh.Destination) mesh.Destination {
		d.Ports = slices.Clone(d.Ports)
		for i := range d.Ports {
			d.Ports[i].Endpoints = nil
		}
		return d
	}
	return old != nil && !o.needsWhole(next) && reflect.DeepEqual(o.servedPorts(old), o.servedPorts(next)) &&
		reflect.DeepEqual(withoutEndpoints(*old), withoutEndpoints(*next))
}

// needsWhole reports whether the proxy's own resources may depend on all endpoints of a destination.
func (o *own) needsWhole(d *mesh.Destination) bool {
	if o.serves(d) || o.needsExternal(d) {
		return true
	}
	for _, p := range o.policies.Set().Mesh.Providers {
		if d.Provides(providerHost(p), uint16(p.Port)) {
			return true
		}
	}
	return false
}

// dials reports whether an explicit listener leads to a destination.
func (o *own) dials(name string) bool {
	return slices.ContainsFunc(o.proxy.Outbound, func(out Outbound) bool { return out.Destination == name })
}

// servedPorts returns the pod's ports that are endpoints of a destination. It ignores the destinations of other
// namespaces, which must not declare this pod's protocols.
func (o *own) servedPorts(d *mesh.Destination) (ports []mesh.Port) {
	if mesh.NamespaceOf(d.Name) != o.client.Namespace {
		return nil
	}
	for _, p := range d.Ports {
		for _, e := range p.Endpoints {
			ip, _ := netip.ParseAddr(e.Address)
			if slices.Contains(o.proxy.IPs, ip) && (e.Cluster == "" || e.Cluster == o.client.Cluster) {
				ports = append(ports, mesh.Port{Number: e.Port, Protocol: p.Protocol})
			}
		}
	}
	return ports
}

// declaredProtocols returns HTTP or TCP for the pod's Service ports. A port declared as both is left to detection.
func (o *own) declaredProtocols() map[uint16]mesh.Protocol {
	declared := map[uint16]mesh.Protocol{}
	for _, d := range o.related {
		for _, p := range o.servedPorts(d) {
			if p.Protocol == mesh.HTTP2 {
				p.Protocol = mesh.HTTP
			}
			if p.Protocol == mesh.Unknown {
				continue
			}
			if other, seen := declared[p.Number]; seen && other != p.Protocol {
				p.Protocol = mesh.Unknown
			}
			declared[p.Number] = p.Protocol
		}
	}
	return declared
}

// resources builds the proxy's own resources.
func (o *own) resources() *resources {
	r := new(resources)
	o.preparePrecheck()
	addClusters := func(all ...*clusterv3.Cluster) {
		for _, c := range all {
			if !slices.ContainsFunc(r.clusters, func(x *resource) bool { return x.Name == c.Name }) {
				r.clusters = append(r.clusters, newResource(c.Name, c))
			}
		}
	}
	if o.proxy.captured() {
		addClusters(o.withTwin(o.listAnswered(o.applicationCluster()))...)
		addClusters(remoteCluster(passthroughCluster, clusterv3.Cluster_ORIGINAL_DST))
		addClusters(newCluster(blockedCluster, clusterv3.Cluster_STATIC))
		r.addReachable(o.capturedInbound())
		o.addDispatch(r)
	}
	for _, in := range o.proxy.Inbound {
		c := toApplication(staticCluster(fmt.Sprintf("inbound|%d||", in.Port), hostPort(loopback.String(), in.Port)))
		addClusters(o.withTwin(o.listAnswered(c))...)
		r.addReachable(o.explicitInbound(in, c.Name))
	}
	for _, out := range o.proxy.Outbound {
		p := &mesh.Port{Protocol: mesh.TCP} // without a cluster, connections are closed
		if d := o.related[out.Destination]; d != nil {
			p = portOf(d.For(o.client), out.Port)
		}
		cluster := clusterName(out.Destination, out.Port)
		r.addReachable(outboundListener(out.Listen, cluster, p, o.proxy.logLevel()))
	}
	o.addForwarding(r)
	if port := o.egressPort(); port != 0 {
		o.addEgress(r, port)
	}
	if o.proxy.Waypoint {
		addClusters(remoteCluster(podsCluster, clusterv3.Cluster_ORIGINAL_DST))
		r.addReachable(o.waypointListener())
	}
	set := o.policies.Set()
	for _, a := range set.Authorizations {
		if p, known := set.Mesh.Providers[a.Provider]; known && a.Action == policy.Custom {
			if c := o.providerCluster(p); c != nil {
				addClusters(c)
			}
		}
	}
	if o.ready && o.proxy.Ready.IsValid() {
		r.addReachable(o.readiness())
	}
	// These calls edit the listeners above. The marks come last, because an edit gives a listener a new version.
	r.addHandshakeLogs()
	o.addCounters(r)
	o.addPeerReports(r)
	o.addOutsideReports(r)
	o.addPrecheck(r)
	o.markAnswered(r)
	r.markListeners()
	return r
}

// addReachable adds a listener whose clients may be outside the pod.
func (r *resources) addReachable(l *listenerv3.Listener) {
	l.SocketOptions = peerOptions()
	r.listeners = append(r.listeners, newResource(l.Name, l))
}

// applicationCluster connects to the address that the client dialed, from a source that capture lets pass. It is not
// 127.0.0.1, which applications tend to trust.
func (o *own) applicationCluster() *clusterv3.Cluster {
	c := toApplication(newCluster(inboundCluster, clusterv3.Cluster_ORIGINAL_DST))
	c.UpstreamBindConfig = &corev3.BindConfig{SourceAddress: socketAddress("127.0.0.6", 0)}
	if o.proxy.hasIPv6() {
		c.UpstreamBindConfig.ExtraSourceAddresses = []*corev3.ExtraSourceAddress{{Address: socketAddress("::6", 0)}}
	}
	return c
}

// alsoListen adds an IPv6 address to a listener, if the pod has IPv6.
func (o *own) alsoListen(l *listenerv3.Listener, a netip.AddrPort) {
	if o.proxy.hasIPv6() {
		l.AdditionalAddresses = []*listenerv3.AdditionalAddress{{Address: addressOf(a)}}
	}
}

// readiness returns the listener that answers /healthz/ready, and serves the metrics.
func (o *own) readiness() *listenerv3.Listener {
	m := &hcmv3.HttpConnectionManager{
		StatPrefix: readyListener, HttpFilters: []*hcmv3.HttpFilter{router()},
		RouteSpecifier: routes(append(o.proxy.metricsRoutes(), &routev3.Route{
			Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: "/healthz/ready"}},
			Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 200}},
		})...),
	}
	l := &listenerv3.Listener{
		Name: readyListener, Address: addressOf(o.proxy.Ready),
		FilterChains: []*listenerv3.FilterChain{{Filters: []*listenerv3.Filter{networkFilter("http", m)}}},
	}
	if o.proxy.Ready.Addr() == netip.IPv4Unspecified() {
		o.alsoListen(l, netip.AddrPortFrom(netip.IPv6Unspecified(), o.proxy.Ready.Port()))
	}
	return l
}

// providerHost returns the host of an ext_authz provider, whose service is HOST or NAMESPACE/HOST.
func providerHost(p policy.Provider) string {
	return p.Service[strings.LastIndexByte(p.Service, '/')+1:]
}

// providerCluster returns the cluster of an ext_authz provider, or nil if it needs none or is invalid. A provider in
// the mesh, or in an admin's entry, is reached like any destination, and others by DNS.
func (o *own) providerCluster(p policy.Provider) *clusterv3.Cluster {
	if envoy.ExtAuthzCheck(p, "", true) != nil {
		return nil
	}
	byDNS, err := envoy.ProviderCluster(p)
	if byDNS == nil || err != nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(o.related)) {
		if d := o.related[name].For(o.client); d.Provides(providerHost(p), uint16(p.Port)) {
			port := *portOf(d, uint16(p.Port))
			port.Protocol = mesh.HTTP
			c := inlineCluster(byDNS.Name, d, &port, readyEndpoints(&port), o.trust)
			if d.External != nil {
				c = externalCluster(byDNS.Name, d, &port, o.trust)
			}
			c.TypedExtensionProtocolOptions = byDNS.TypedExtensionProtocolOptions
			return c
		}
	}
	byDNS.UpstreamBindConfig = dialOptions()
	byDNS.CircuitBreakers = noLimits
	return byDNS
}
