package ads

import (
	"net/netip"
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	proxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
)

func proxyProtocol() *listenerv3.ListenerFilter {
	return listenerFilter("envoy.filters.listener.proxy_protocol", &proxyv3.ProxyProtocol{})
}

// readProxyProtocolOn makes the listener for captured connections read a PROXY header on some ports.
//
// Envoy also takes the destination from the header, which would let its sender choose the port for policies, and where
// the proxy connects. So the original destination is restored afterwards. Envoy cannot do that if the header has another
// address family than the connection, which is then closed.
func readProxyProtocolOn(l *listenerv3.Listener, ports []uint16) {
	if len(ports) == 0 {
		return
	}
	filter := proxyProtocol()
	filter.FilterDisabled = &predicate{Rule: &listenerv3.ListenerFilterChainMatchPredicate_NotMatch{
		NotMatch: onPorts(ports),
	}}
	l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, filter, originalDestination())

	// Accept a connection only if its real source and its destination have the same address family.
	ipv4 := []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}
	accept := nested(l.FilterChainMatcher)
	refuse := useChain(noChain)
	l.FilterChainMatcher = ifAddress(&inputsv3.DirectSourceIPInput{}, ipv4,
		ifDialed(ipv4, accept, refuse), ifDialed(ipv4, refuse, accept)).GetMatcher()
}
