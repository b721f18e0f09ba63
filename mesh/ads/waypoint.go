package ads

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

// A waypoint is a proxy behind ztunnel, which terminates mutual TLS and hands each connection over with a PROXY header.
// The listener trusts that header, so it is on loopback, behind a rule that admits only ztunnel. The address that the
// client dialed selects the Service or pod. ztunnel also secures the waypoint's connections to the backends.
const (
	// waypointScope starts the scope of a waypoint's policy filters, as in "@ztunnel/NAMESPACE/SERVICE".
	waypointScope = "@ztunnel/"
	// podsCluster connects to the address of a pod that the client dialed.
	podsCluster = "pods"
	// maxWaypointServices keeps the streams of their filters, up to 11 for each, within the limits of the agent's socket.
	maxWaypointServices = 100
)

// waypointName returns the Gateway of a proxy that is a waypoint, or "".
func (p *Proxy) waypointName(policies *policy.Effective) string {
	if w := &policies.Set().Workload; p.Waypoint && w.IsWaypoint() {
		return w.EffectiveGateway().Name
	}
	return ""
}

// waypointBuilder builds a waypoint's listener.
type waypointBuilder struct {
	inputs   *proxyInputs
	filters  *inboundFilters
	precheck *precheckBuilder
}

// listener returns the waypoint's listener, which selects a chain by the dialed address and port. If the
// waypoint cannot serve all that it should, unsupported says why.
func (b *waypointBuilder) listener() (_ *listenerv3.Listener, unsupported string) {
	in := b.inputs
	header, identify := envoy.WaypointFilters()
	l := &listenerv3.Listener{
		Name: "inbound|waypoint", Address: addressOf(netip.AddrPortFrom(loopback, mesh.WaypointPort)),
		TrafficDirection: corev3.TrafficDirection_INBOUND, ListenerFilters: []*listenerv3.ListenerFilter{header},
		FilterChains: []*listenerv3.FilterChain{{Name: noChain}}, // a listener needs one
	}
	alsoListen(in.proxy, l, netip.AddrPortFrom(netip.IPv6Loopback(), mesh.WaypointPort))
	detect(l, tlsInspector(), httpInspector())
	served := slices.DeleteFunc(slices.Sorted(maps.Keys(in.related)), func(name string) bool {
		return !in.serves(in.related[name]) || in.related[name].IsPods()
	})
	pods := in.related[in.client.Namespace+"/"+mesh.PodsPrefix+in.client.Waypoint]
	switch {
	case in.client.Waypoint == "":
		unsupported = "it was started as a waypoint, and its workload lacks a waypoint's labels"
	case len(served) == 0 && pods == nil:
		unsupported = "no Service uses this waypoint, or the server's config lacks mesh.ztunnel"
	case len(served) > maxWaypointServices:
		unsupported = fmt.Sprintf("a waypoint serves %d Services, so %s and those after it stay closed",
			maxWaypointServices, served[maxWaypointServices])
		served = served[:maxWaypointServices]
	}
	byAddress := map[string]*onMatch{"": useChain(noChain)} // a map needs an entry
	if pods != nil {
		chains := b.addChains(l, identify, in.client.Namespace+"/"+mesh.AnyPod, podsCluster, mesh.Unknown, false)
		for _, ip := range pods.Pods {
			byAddress[ip.String()] = chains
		}
	}
	for _, name := range served {
		d := in.related[name]
		byPort := map[string]*onMatch{"": useChain(noChain)}
		for _, p := range d.Ports {
			serving := func(e mesh.Endpoint) bool { return !e.NotReady || e.Draining }
			idle := len(d.RemoteAddresses) > 0 && !slices.ContainsFunc(p.Endpoints, serving)
			cluster := clusterName(d.Name, p.Number)
			byPort[fmt.Sprint(p.Number)] = b.addChains(l, identify, d.Name, cluster, p.Protocol, idle)
		}
		ports := nested(byValue(input("port", &inputsv3.DestinationPortInput{}), byPort, nil))
		for _, ip := range d.RemoteAddresses {
			byAddress[ip.String()] = cmp.Or(byAddress[ip.String()], ports) // no other cluster displaces a local Service
		}
		for _, ip := range slices.Concat(d.Addresses[""], d.Addresses[in.client.Cluster]) {
			byAddress[ip.String()] = ports
		}
	}
	l.FilterChainMatcher = byValue(input("ip", &inputsv3.DestinationIPInput{}), byAddress, nil)
	return l, unsupported
}

// addChains adds the chains of a Service's port, and returns the choice among them. idle says that a global
// Service has no serving endpoint in this cluster. The chains then keep no HTTP connection open, so that ztunnel can
// send its client to another cluster.
func (b *waypointBuilder) addChains(
	l *listenerv3.Listener, identify []*listenerv3.Filter, service, cluster string, protocol mesh.Protocol, idle bool,
) *onMatch {
	scope := waypointScope + service
	peer := stateText(envoy.WaypointPeerKey)
	add := func(name string, filters []*listenerv3.Filter) *onMatch {
		chain := &listenerv3.FilterChain{Name: name, Filters: slices.Concat(identify, filters)}
		l.FilterChains = append(l.FilterChains, chain)
		editChain(chain, func(*tcpproxyv3.TcpProxy) {}, func(m *hcmv3.HttpConnectionManager) {
			m.RouteSpecifier = routesTo(cluster, false)
			trustClients(m, localWindow)
			m.ForwardClientCertDetails = hcmv3.HttpConnectionManager_ALWAYS_FORWARD_ONLY
			setEarly(m, "caller", "x-forwarded-client-cert", "URI="+peer)
			if idle { // Envoy also drains the connections of a chain that changes
				m.CommonHttpProtocolOptions.MaxRequestsPerConnection = wrapperspb.UInt32(1)
			}
		})
		return useChain(name)
	}
	addTCP := func(guard func([]*listenerv3.Filter) []*listenerv3.Filter) *onMatch {
		// RBAC waits for the client's first bytes. Without a cluster, a caller without an identity gets no greeting either.
		ifIdentified := func(to string, filters []*listenerv3.Filter) []*listenerv3.Filter {
			return slices.Insert(guard(filters), 0,
				selectCluster(`%CEL(filter_state["`+envoy.WaypointPeerKey+`"] > b"spiffe://" ? "" : "none")%`+to))
		}
		const chain = "mtls-waypoint-tcp"
		add("tcp|"+cluster, ifIdentified(cluster, b.filters.tcp(chain, cluster, scope)))
		if b.precheck.used {
			add("tcp|"+cluster+prechecked, ifIdentified(precheckName, b.precheck.tcp(chain, cluster, scope, "%UPSTREAM_HOST%")))
		}
		return useChain("tcp|" + cluster + precheckSuffix(b.filters.set, 0))
	}
	if protocol == mesh.TCP {
		return addTCP(slices.Clone)
	}
	http := add("http|"+cluster, b.filters.http("mtls-waypoint-http", cluster, scope))
	if protocol != mesh.Unknown {
		return http
	}
	opaque := addTCP(withGuard)
	return nested(ifTLS(opaque, ifALPN(plainHTTP, "http|"+cluster, opaque)))
}
