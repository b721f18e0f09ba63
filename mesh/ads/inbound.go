package ads

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// An inbound listener has the same chains for all ports, and a matcher that selects among them. Envoy drains the
// connections of a chain that changes, and of all chains if a listener filter changes. So modes and protocols affect
// only the matcher, and a switch closes no connection that is still allowed.
const (
	mtlsHTTPChain  = "mtls-http"
	mtlsTCPChain   = "mtls-tcp"
	plainHTTPChain = "plain-http"
	plainTCPChain  = "plain-tcp" // also the application's own TLS
	noChain        = "none"      // Envoy closes the connection

	// guarded is the suffix of a TCP chain's twin, which closes connections that turn out to carry HTTP. Only a port
	// that is declared as TCP does without it: elsewhere, the client decides which chain it gets.
	guarded = "-guarded"
)

// inboundBuilder builds the listeners that lead to the application.
type inboundBuilder struct {
	proxy             *Proxy
	trust             Trust
	declaredProtocols func() map[uint16]mesh.Protocol // of the pod's Service ports
	selector          *chainSelector
	filters           *inboundFilters
	precheck          *precheckBuilder
	inspection        *inspection
}

// captured returns the listener for all of the pod's ports. Connections must not be handed to other listeners
// from here: a packet with a service's address would leave again with the pod's identity.
func (b *inboundBuilder) captured() *listenerv3.Listener {
	declared := b.declaredProtocols()
	ports := slices.AppendSeq(slices.Concat(b.selector.edge.HTTPS, b.selector.answered.http), maps.Keys(declared))
	for _, modes := range b.selector.modes.all() {
		ports = slices.AppendSeq(ports, maps.Keys(modes.Ports))
	}
	for _, p := range b.selector.set.Ports {
		ports = append(ports, p.Port)
	}
	cases := map[string]*onMatch{}
	plaintext := false
	for _, port := range append(ports, 0) {
		plaintext = plaintext || b.selector.modes.at(port) != policy.Strict
		cases[strconv.Itoa(int(port))] = nested(b.selector.portMatcher(port, port, declared[port]))
	}
	others := cases["0"] // port 0 stands for all ports without settings of their own
	delete(cases, "0")
	for _, port := range []int{AdminPort, OutboundPort, InboundPort} { // they would lead back to the proxy
		cases[strconv.Itoa(port)] = useChain(noChain)
	}
	address := netip.AddrPortFrom(netip.IPv4Unspecified(), InboundPort)
	opaque := collect.Filter(ports, func(port uint16) bool { return b.selector.hasOneChain(port, declared[port]) })
	l := b.listener(address, inboundCluster, "", plaintext, opaque)
	l.FilterChainMatcher = byValue(input("port", &inputsv3.DestinationPortInput{}), cases, others)
	readProxyProtocolOn(l, b.selector.edge.ProxyProtocol)
	l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, originalDestination())
	alsoListen(b.proxy, l, netip.AddrPortFrom(netip.IPv6Unspecified(), InboundPort))
	return l
}

// explicit returns the listener for one port of the application.
func (b *inboundBuilder) explicit(in Inbound, cluster string) *listenerv3.Listener {
	declared := in.Protocol
	mode := b.selector.modes.at(in.Port)
	if declared == mesh.Unknown {
		declared = b.declaredProtocols()[in.Listen.Port()]
	}
	var opaque []uint16
	if b.selector.hasOneChain(in.Port, declared) {
		opaque = []uint16{in.Listen.Port()}
	}
	l := b.listener(in.Listen, cluster, fmt.Sprint("@", in.Port), mode != policy.Strict, opaque)
	l.FilterChainMatcher = b.selector.portMatcher(in.Port, in.Listen.Port(), declared)
	if slices.Contains(b.selector.edge.ProxyProtocol, in.Port) {
		l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, proxyProtocol())
	}
	return l
}

// listener returns a listener without its matcher. scope is the suffix of its ECDS names: "@8080" for the
// explicit listener of port 8080, and "" for captured traffic. Without plaintext, it lacks the plaintext chains, so
// that Envoy drains their connections. opaque are the dialed ports that need no inspectors.
func (b *inboundBuilder) listener(
	address netip.AddrPort, cluster, scope string, plaintext bool, opaque []uint16,
) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name: "inbound|" + address.String(), Address: addressOf(address),
		TrafficDirection: corev3.TrafficDirection_INBOUND,
		AccessLog:        append(b.filters.logs.refusalLogs(), droppedLogs(b.filters.logs)...),
	}
	b.inspection.addTo(l, opaque)
	l.ListenerFilters = append(l.ListenerFilters, markPrompt())
	application := dialedAddress
	if scope != "" {
		application = loopback.String() + ":" + scope[1:]
	}
	addHTTP := func(name string, socket *corev3.TransportSocket) {
		chain := &listenerv3.FilterChain{
			Name: name, Filters: b.filters.http(name, cluster, scope), TransportSocket: socket,
		}
		l.FilterChains = append(l.FilterChains, chain, reportingAnswers(chain))
	}
	addTCP := func(name string, socket *corev3.TransportSocket) {
		add := func(name string, filters []*listenerv3.Filter) {
			chain := &listenerv3.FilterChain{Name: name, Filters: filters, TransportSocket: socket}
			twin := &listenerv3.FilterChain{Name: name + guarded, Filters: withGuard(filters), TransportSocket: socket}
			l.FilterChains = append(l.FilterChains, chain, reportingOthers(twin))
		}
		add(name, b.filters.tcp(name, cluster, scope))
		if b.precheck.used {
			add(name+prechecked, b.precheck.tcp(name, cluster, scope, application))
		}
	}
	roots := b.proxy.clientRoots()
	addHTTP(mtlsHTTPChain, meshServer(b.trust, roots, "h2", "http/1.1"))
	addTCP(mtlsTCPChain, meshServer(b.trust, roots))
	for _, chain := range l.FilterChains {
		chain.TransportSocketConnectTimeout = durationpb.New(closer.HandshakeTimeout)
	}
	if plaintext {
		addHTTP(plainHTTPChain, nil)
		addTCP(plainTCPChain, nil)
		if len(b.proxy.Certificates) > 0 {
			l.FilterChains = append(l.FilterChains, b.terminatingChain(cluster, scope))
		}
	}
	return l
}

// terminatingChain returns httpsChain. Envoy selects among the certificates by SNI, and otherwise takes the first.
func (b *inboundBuilder) terminatingChain(cluster, scope string) *listenerv3.FilterChain {
	c := &tlsv3.CommonTlsContext{
		AlpnProtocols: []string{"h2", "http/1.1"},
		TlsParams:     &tlsv3.TlsParameters{TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_2},
	}
	for _, path := range b.proxy.Certificates {
		c.TlsCertificateSdsSecretConfigs = append(c.TlsCertificateSdsSecretConfigs, &tlsv3.SdsSecretConfig{
			Name: httpsChain, SdsConfig: &corev3.ConfigSource{
				ResourceApiVersion: corev3.ApiVersion_V3,
				ConfigSourceSpecifier: &corev3.ConfigSource_PathConfigSource{
					PathConfigSource: &corev3.PathConfigSource{Path: path},
				},
			},
		})
	}
	return &listenerv3.FilterChain{
		Name: httpsChain, Filters: b.filters.http(httpsChain, cluster, scope),
		TransportSocket:               tlsSocket(&tlsv3.DownstreamTlsContext{CommonTlsContext: c}),
		TransportSocketConnectTimeout: durationpb.New(closer.HandshakeTimeout),
	}
}
