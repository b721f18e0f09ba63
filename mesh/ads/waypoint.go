package ads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/socket"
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

	// guardTimeout limits an attempt to install the rule that admits only ztunnel, and is the pause before the next
	// one.
	guardTimeout = 5 * time.Second
	// guardBurst is how many attempts a pod gets at once. After that it gets one a second.
	guardBurst = 3
)

// guard tries to install the rule that admits only ztunnel. It reports whether it has succeeded or was refused for
// good. Without the rule, the waypoint still serves.
func (s *stream) guard() (settled bool) {
	ctx, cancel := context.WithTimeout(s.ctx, guardTimeout)
	defer cancel()
	peer, _ := socket.PeerOf(ctx)
	err := errors.New("the proxy connects too often")
	if _, ok := s.server.guards.Allow(peer.Caller()); ok {
		err = s.server.cfg.GuardWaypoint(ctx)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unguarded = ""
	if err != nil {
		s.unguarded = fmt.Sprintf("any process in its pod can claim a caller's identity, because %.200s", err)
	}
	return err == nil || errors.As(err, new(capture.Refusal))
}

// retryGuard repeats guard while the stream lasts. The installer may start later than the agent.
func (s *stream) retryGuard() {
	for clock.Sleep(s.ctx, guardTimeout) {
		if s.guard() {
			return
		}
	}
}

// waypointName returns the Gateway of a proxy that is a waypoint, or "".
func (p *Proxy) waypointName(policies *policy.Effective) string {
	if w := &policies.Set().Workload; p.Waypoint && w.IsWaypoint() {
		return w.EffectiveGateway().Name
	}
	return ""
}

// serves reports whether the proxy is the waypoint of a destination.
func (o *own) serves(d *mesh.Destination) bool {
	return mesh.NamespaceOf(d.Name) == o.client.Namespace && slices.Contains(d.Waypoints, o.client.Waypoint)
}

// waypointListener returns the waypoint's listener, which selects a chain by the dialed address and port. If the
// waypoint cannot serve all that it should, it sets o.unsupported.
func (o *own) waypointListener() *listenerv3.Listener {
	header, identify := envoy.WaypointFilters()
	l := &listenerv3.Listener{
		Name: "inbound|waypoint", Address: addressOf(netip.AddrPortFrom(loopback, mesh.WaypointPort)),
		TrafficDirection: corev3.TrafficDirection_INBOUND, ListenerFilters: []*listenerv3.ListenerFilter{header},
		FilterChains: []*listenerv3.FilterChain{{Name: noChain}}, // a listener needs one
	}
	o.alsoListen(l, netip.AddrPortFrom(netip.IPv6Loopback(), mesh.WaypointPort))
	detect(l, tlsInspector(), httpInspector())
	served := slices.DeleteFunc(slices.Sorted(maps.Keys(o.related)), func(name string) bool {
		return !o.serves(o.related[name]) || o.related[name].IsPods()
	})
	pods := o.related[o.client.Namespace+"/"+mesh.PodsPrefix+o.client.Waypoint]
	switch {
	case o.client.Waypoint == "":
		o.unsupported = "it was started as a waypoint, and its workload lacks a waypoint's labels"
	case len(served) == 0 && pods == nil:
		o.unsupported = "no Service uses this waypoint, or the server's config lacks mesh.ztunnel"
	case len(served) > maxWaypointServices:
		o.unsupported = fmt.Sprintf("a waypoint serves %d Services, so %s and those after it stay closed",
			maxWaypointServices, served[maxWaypointServices])
		served = served[:maxWaypointServices]
	default:
		o.unsupported = ""
	}
	byAddress := map[string]*onMatch{"": useChain(noChain)} // a map needs an entry
	if pods != nil {
		chains := o.addWaypointChains(l, identify, o.client.Namespace+"/"+mesh.AnyPod, podsCluster, mesh.Unknown, false)
		for _, ip := range pods.Pods {
			byAddress[ip.String()] = chains
		}
	}
	for _, name := range served {
		d := o.related[name]
		byPort := map[string]*onMatch{"": useChain(noChain)}
		for _, p := range d.Ports {
			serving := func(e mesh.Endpoint) bool { return !e.NotReady || e.Draining }
			idle := len(d.RemoteAddresses) > 0 && !slices.ContainsFunc(p.Endpoints, serving)
			cluster := clusterName(d.Name, p.Number)
			byPort[fmt.Sprint(p.Number)] = o.addWaypointChains(l, identify, d.Name, cluster, p.Protocol, idle)
		}
		ports := nested(byValue(input("port", &inputsv3.DestinationPortInput{}), byPort, nil))
		for _, ip := range d.RemoteAddresses {
			byAddress[ip.String()] = cmp.Or(byAddress[ip.String()], ports) // no other cluster displaces a local Service
		}
		for _, ip := range slices.Concat(d.Addresses[""], d.Addresses[o.client.Cluster]) {
			byAddress[ip.String()] = ports
		}
	}
	l.FilterChainMatcher = byValue(input("ip", &inputsv3.DestinationIPInput{}), byAddress, nil)
	return l
}

// addWaypointChains adds the chains of a Service's port, and returns the choice among them. idle says that a global
// Service has no serving endpoint in this cluster. The chains then keep no HTTP connection open, so that ztunnel can
// send its client to another cluster.
func (o *own) addWaypointChains(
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
		add("tcp|"+cluster, ifIdentified(cluster, o.inboundTCP(chain, cluster, scope)))
		if o.precheck.used {
			add("tcp|"+cluster+prechecked, ifIdentified(precheckName, o.precheckedTCP(chain, cluster, scope, "%UPSTREAM_HOST%")))
		}
		return useChain("tcp|" + cluster + o.precheckSuffix(0))
	}
	if protocol == mesh.TCP {
		return addTCP(slices.Clone)
	}
	http := add("http|"+cluster, o.inboundHTTP("mtls-waypoint-http", cluster, scope))
	if protocol != mesh.Unknown {
		return http
	}
	opaque := addTCP(withGuard)
	return nested(ifTLS(opaque, ifALPN(plainHTTP, "http|"+cluster, opaque)))
}
