package ads

import (
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/mesh"
)

// Envoy selects a filter chain before it can wait for anything, so an on-demand proxy handles HTTP and protocol
// detection in internal listeners. All destinations share them. They use the cluster innerPrefix+ADDRESS.
const (
	innerPrefix = "inner|"
	// outsidePrefix starts the names of the internal listeners for destinations outside the mesh. Unlike the others,
	// they close the connections that are no longer allowed; see addOutsideReports.
	outsidePrefix = "outside|"
	// clusterHeader carries the cluster's name from the connection manager to its router. It is overwritten before a
	// route is chosen, and removed before the request leaves.
	clusterHeader = "x-chancery-cluster"
)

// innerListenerOf names the internal listener for a port, or returns "" if the port is proxied as TCP.
func innerListenerOf(p *mesh.Port) (name string) {
	switch {
	case p.Protocol == mesh.HTTP || p.Protocol == mesh.HTTP2:
		name = "http"
	case !detected(p):
		return ""
	case slices.Contains(webPorts, p.Number):
		name = "detect-web"
	default:
		name = "detect"
	}
	if p.RewriteHost {
		name += "-rewrite"
	}
	return innerPrefix + name
}

// innerListeners returns every listener that innerListenerOf can name, and with Settings.Egress also those of
// outsidePrefix.
func (o *own) innerListeners() (all []*listenerv3.Listener) {
	add := func(prefix string, p mesh.Port) {
		l := outboundListener(netip.AddrPort{}, blockedCluster, &p, o.proxy.logLevel())
		for _, chain := range l.FilterChains {
			chain.Filters = byAddress(chain.Filters)
		}
		if prefix == outsidePrefix {
			editProxies(l, awaitDNS, func(*hcmv3.HttpConnectionManager) {})
		}
		all = append(all, makeInternal(l, prefix+innerListenerOf(&p)))
	}
	// These sample ports stand for the listeners "http", "detect-web" and "detect".
	for _, p := range []mesh.Port{{Protocol: mesh.HTTP}, {Number: webPorts[0]}, {}} {
		for _, p.RewriteHost = range []bool{false, true} {
			add("", p)
		}
	}
	if o.settings.Egress {
		for _, p := range []mesh.Port{{Protocol: mesh.TCP}, {Protocol: mesh.HTTP}, {Protocol: mesh.HTTP, RewriteHost: true}} {
			add(outsidePrefix, p)
		}
	}
	return all
}

// makeInternal turns a listener into an internal one with a name, which sees the address that was dialed.
func makeInternal(l *listenerv3.Listener, name string) *listenerv3.Listener {
	l.Name = name
	l.Address = nil
	l.ListenerSpecifier = &listenerv3.Listener_InternalListener{
		InternalListener: new(listenerv3.Listener_InternalListenerConfig),
	}
	l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, originalDestination())
	return l
}

// byAddress makes the proxy among the filters use the inner cluster of the address that was dialed, and wait for it.
func byAddress(filters []*listenerv3.Filter) (out []*listenerv3.Filter) {
	for _, f := range filters {
		tcp := new(tcpproxyv3.TcpProxy)
		http := new(hcmv3.HttpConnectionManager)
		switch {
		case f.GetTypedConfig().UnmarshalTo(tcp) == nil:
			out = append(out, selectCluster(innerPrefix+dialedAddress), networkFilter(f.Name, waitForCluster(tcp)))
		case f.GetTypedConfig().UnmarshalTo(http) == nil:
			routeToCluster(http, innerPrefix+dialedAddress)
			http.HttpFilters = slices.Insert(http.HttpFilters, 0, httpFilter("wait", &ondemandv3.OnDemand{
				Odcds: &ondemandv3.OnDemandCds{Source: lookups, Timeout: durationpb.New(lookupTimeout)},
			}))
			out = append(out, networkFilter(f.Name, http))
		default:
			out = append(out, f)
		}
	}
	return out
}

// setEarly makes a connection manager overwrite a header before any filter sees it.
func setEarly(m *hcmv3.HttpConnectionManager, name, header, format string) {
	set := setHeader(header, format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	m.EarlyHeaderMutationExtensions = append(slices.Clip(m.EarlyHeaderMutationExtensions), earlyMutation(name, set))
}

// routeToCluster makes a connection manager use the cluster that a format string gives.
func routeToCluster(m *hcmv3.HttpConnectionManager, format string) {
	setEarly(m, "cluster", clusterHeader, format)
	config := m.GetRouteConfig()
	config.RequestHeadersToRemove = append(config.RequestHeadersToRemove, clusterHeader)
	for _, host := range config.VirtualHosts {
		for _, r := range host.Routes {
			if action := r.GetRoute(); action != nil {
				action.ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: clusterHeader}
			}
		}
	}
}

// hopSocket passes the shared filter state, and some metadata, on to an internal listener.
func hopSocket(metadata ...*internalv3.InternalUpstreamTransport_MetadataValueSource) *corev3.TransportSocket {
	return transportSocket("internal",
		&internalv3.InternalUpstreamTransport{TransportSocket: rawSocket(), PassthroughMetadata: metadata})
}

// hopCluster returns a cluster that leads to an internal listener.
func hopCluster(name, listener string) *clusterv3.Cluster {
	c := staticCluster(name, &corev3.Address{
		Address: &corev3.Address_EnvoyInternalAddress{EnvoyInternalAddress: &corev3.EnvoyInternalAddress{
			AddressNameSpecifier: &corev3.EnvoyInternalAddress_ServerListenerName{ServerListenerName: listener},
		}},
	})
	c.AltStatName = "internal"
	c.TransportSocket = hopSocket()
	c.TypedExtensionProtocolOptions = nil
	return c
}

// The metadata keys of outsideHop's values: the cluster for connections without a known name, and the endpoints that a
// resolvedCluster may use.
const othersKey, endpointsKey = "others", "endpoints"

// outsideHop returns a cluster that leads to an internal listener, and passes it others and endpoints as metadata.
func outsideHop(name, listener, others, endpoints string) *clusterv3.Cluster {
	c := hopCluster(name, listener)
	c.Metadata = metadataOf(clusterMetadata, textStruct(othersKey, others, endpointsKey, endpoints))
	c.TransportSocket = hopSocket(&internalv3.InternalUpstreamTransport_MetadataValueSource{Kind: ofCluster, Name: clusterMetadata})
	return c
}
