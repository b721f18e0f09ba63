package ads

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/envoy"
)

// Type URLs of the resources.
const (
	ClusterType  = "type.googleapis.com/envoy.config.cluster.v3.Cluster"
	EndpointType = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
	ListenerType = "type.googleapis.com/envoy.config.listener.v3.Listener"
)

var (
	loopback  = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	noTimeout = durationpb.New(0)
)

// resource is an encoded resource. It is immutable, and its version is a digest of its content, so that a restarted
// agent resends nothing that a proxy has.
type resource = discoveryv3.Resource

// resources are those of one destination, or a proxy's own.
type resources struct{ clusters, endpoints, listeners []*resource }

// versions returns the clusters and listeners without their contents.
func (r *resources) versions() *resources {
	strip := func(all []*resource) []*resource {
		return collect.Map(all, func(x *resource) *resource { return &resource{Name: x.Name, Version: x.Version} })
	}
	return &resources{clusters: strip(r.clusters), listeners: strip(r.listeners)}
}

// newResource encodes a message as a resource.
func newResource(name string, m proto.Message) *resource {
	a := pack(m)
	return &resource{Name: name, Version: digest(a), Resource: a}
}

func digest(a *anypb.Any) string { return digestOf(a.GetValue()) }

func digestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:8])
}

// pack encodes a message. Encoding fails only for invalid UTF-8, which the JSON that all inputs come from cannot hold.
// Should it fail anyway, the empty result makes Envoy reject the resource, which is reported.
func pack(m proto.Message) *anypb.Any {
	a, err := envoy.Pack(m)
	if err != nil {
		return &anypb.Any{}
	}
	return a
}

func addressOf(a netip.AddrPort) *corev3.Address { return hostPort(a.Addr().String(), a.Port()) }

// addrPortOf reverses addressOf. Its result is invalid for anything but an IP address.
func addrPortOf(a *corev3.Address) netip.AddrPort {
	ip, _ := netip.ParseAddr(a.GetSocketAddress().GetAddress())
	return netip.AddrPortFrom(ip, uint16(a.GetSocketAddress().GetPortValue()))
}

func hostPort(host string, port uint16) *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: socketAddress(host, port)}}
}

func socketAddress(host string, port uint16) *corev3.SocketAddress {
	return &corev3.SocketAddress{Address: host, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(port)}}
}

// textStruct takes pairs of a key and a value.
func textStruct(pairs ...string) *structpb.Struct {
	s := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for pair := range slices.Chunk(pairs, 2) {
		s.Fields[pair[0]] = structpb.NewStringValue(pair[1])
	}
	return s
}

func extension(name string, m proto.Message) *corev3.TypedExtensionConfig {
	return &corev3.TypedExtensionConfig{Name: name, TypedConfig: pack(m)}
}

func transportSocket(name string, m proto.Message) *corev3.TransportSocket {
	return &corev3.TransportSocket{Name: name, ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: pack(m)}}
}

func inlineText(s string) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: s}}
}

func metadataOf(namespace string, s *structpb.Struct) *corev3.Metadata {
	return &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{namespace: s}}
}

func cidrRanges(all []netip.Prefix) []*corev3.CidrRange {
	return collect.Map(all, func(p netip.Prefix) *corev3.CidrRange {
		return &corev3.CidrRange{AddressPrefix: p.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(p.Bits()))}
	})
}

// editListeners changes the listeners that are already encoded.
func (r *resources) editListeners(edit func(*listenerv3.Listener)) {
	for i, encoded := range r.listeners {
		if l := new(listenerv3.Listener); encoded.Resource.UnmarshalTo(l) == nil { // otherwise Envoy rejects it
			edit(l)
			r.listeners[i] = newResource(encoded.Name, l)
		}
	}
}

func exactly(s string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: s}}
}

func headerIs(name, value string) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{
		Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: exactly(value)},
	}
}

// editProxies changes each TCP proxy and HTTP connection manager of a listener.
func editProxies(
	l *listenerv3.Listener, editTCP func(*tcpproxyv3.TcpProxy), editHTTP func(*hcmv3.HttpConnectionManager),
) {
	for _, chain := range l.FilterChains {
		editChain(chain, editTCP, editHTTP)
	}
}

// editChain decodes each TCP proxy and HTTP connection manager of a chain, calls the function for its type, and encodes
// it again. The function for a type that the chain lacks may be nil.
func editChain(
	chain *listenerv3.FilterChain, editTCP func(*tcpproxyv3.TcpProxy), editHTTP func(*hcmv3.HttpConnectionManager),
) {
	for i, f := range chain.Filters {
		tcp := new(tcpproxyv3.TcpProxy)
		requests := new(hcmv3.HttpConnectionManager)
		switch {
		case f.GetTypedConfig().UnmarshalTo(tcp) == nil:
			editTCP(tcp)
			chain.Filters[i] = networkFilter(f.Name, tcp)
		case f.GetTypedConfig().UnmarshalTo(requests) == nil:
			editHTTP(requests)
			chain.Filters[i] = networkFilter(f.Name, requests)
		}
	}
}
