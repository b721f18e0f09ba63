package ads

import (
	"slices"
	"sync"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/hop"
)

// A hop is a connection from one of a proxy's listeners to an internal listener of the same proxy.

// hopFilter belongs into the chains at both ends of a hop, so that neither end outlives the other.
var hopFilter = sync.OnceValue(func() *listenerv3.Filter {
	filter, _ := envoy.WasmFilter("chancery.hop", hop.Module()) // as in httpGuard
	return filter
})

// hopState returns the filter state that the outer end of a hop passes on, after its hopFilter: its ID, and the address
// that was dialed.
func hopState() []*statev3.FilterStateValue {
	// A pool passes on the state of its first connection, so each connection needs a pool of its own.
	outer := filterState(hop.OuterKey, stateText(hop.IDKey))
	outer.FactoryKey = "envoy.hashable_string"
	return shared(outer, filterState("envoy.filters.listener.original_dst.local_ip", dialedAddress))
}

// shared makes a hop pass values on to its internal listener.
func shared(values ...*statev3.FilterStateValue) []*statev3.FilterStateValue {
	for _, v := range values {
		v.SharedWithUpstream = statev3.FilterStateValue_ONCE
	}
	return values
}

// hopFilters returns the filters of a proxy whose cluster is given by a format string, and may lead to an internal
// listener.
func hopFilters(cluster string, p *tcpproxyv3.TcpProxy, more ...*statev3.FilterStateValue) []*listenerv3.Filter {
	state := append(hopState(), more...)
	return []*listenerv3.Filter{hopFilter(), selectCluster(cluster, state...), networkFilter("tcp", p)}
}

// makeInternal turns a listener into an internal one with a name, which sees the address that was dialed.
func makeInternal(l *listenerv3.Listener, name string) *listenerv3.Listener {
	l.Name = name
	l.Address = nil
	l.ListenerSpecifier = &listenerv3.Listener_InternalListener{
		InternalListener: new(listenerv3.Listener_InternalListenerConfig),
	}
	l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, originalDestination())
	for _, chain := range l.FilterChains {
		if !slices.Contains(chain.Filters, hopFilter()) {
			chain.Filters = slices.Insert(chain.Filters, 0, hopFilter())
		}
	}
	return l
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

// hopWithMetadata is like hopCluster, and passes pairs of a key and a value to the listener as clusterMetadata.
func hopWithMetadata(name, listener string, pairs ...string) *clusterv3.Cluster {
	c := hopCluster(name, listener)
	c.Metadata = metadataOf(clusterMetadata, textStruct(pairs...))
	c.TransportSocket = hopSocket(
		&internalv3.InternalUpstreamTransport_MetadataValueSource{Kind: ofCluster, Name: clusterMetadata})
	return c
}

// The metadata keys of outsideHop's values: the cluster for connections without a known name, and the endpoints that a
// resolvedCluster may use.
const othersKey, endpointsKey = "others", "endpoints"

// outsideHop returns a cluster that leads to an internal listener for the outside.
func outsideHop(name, listener, others, endpoints string) *clusterv3.Cluster {
	return hopWithMetadata(name, listener, othersKey, others, endpointsKey, endpoints)
}
