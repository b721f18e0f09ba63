package ads

import (
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/internal_upstream/v3"
)

// A hop is a connection from one of a proxy's listeners to an internal listener of the same proxy.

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
	c.TransportSocket = hopSocket(
		&internalv3.InternalUpstreamTransport_MetadataValueSource{Kind: ofCluster, Name: clusterMetadata})
	return c
}
