package ads

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"time"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	tcpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	ipv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/input_matchers/ip/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// An on-demand proxy sends each captured connection to the cluster that is named after the address that was dialed,
// and waits if there is none. For TCP, that cluster has the destination's endpoints. Otherwise it leads to an internal
// listener (inner.go). No filter chain belongs to a destination, so dropping one drains no connection.
const (
	// onDemandChain names the chain that asks the agent for the cluster of the dialed address.
	onDemandChain = "ask"
	// byNameChain names the chain that leads to the listener which recognizes hosts by name; see named.go.
	byNameChain  = "by-name"
	byNamePrefix = byNameChain + "|" // starts the names of those listeners

	dialedAddress = "%DOWNSTREAM_LOCAL_ADDRESS%"
	clusterState  = "envoy.tcp_proxy.cluster" // the filter state that overrides a TCP proxy's cluster

	// lookupTimeout is how long a connection or request waits for its cluster.
	lookupTimeout = 30 * time.Second
)

// lookups is where Envoy requests missing clusters. It is a stream of its own, because Envoy sends no cluster request
// on ADS while a cluster is warming. The clusters arrive on ADS.
var lookups = func() *corev3.ConfigSource {
	api := agentAPI(corev3.ApiConfigSource_DELTA_GRPC)
	api.SetNodeOnFirstMessageOnly = true
	return &corev3.ConfigSource{
		ResourceApiVersion:    corev3.ApiVersion_V3,
		ConfigSourceSpecifier: &corev3.ConfigSource_ApiConfigSource{ApiConfigSource: api},
		InitialFetchTimeout:   durationpb.New(time.Millisecond), // Envoy holds further names back until then
	}
}()

// dispatchBuilder builds the listeners that take an on-demand proxy's outbound connections.
type dispatchBuilder struct {
	proxy         *Proxy
	egress        bool // see mesh.Settings.Egress
	outside       *outsidePorts
	hosts         *namedHosts
	publicRanges  []netip.Prefix // the public ranges for which the proxy requests clusters; see ranges.go
	usageInterval time.Duration  // how often it reports each open outbound connection
}

// addTo adds the resources that capture outbound connections for an on-demand proxy.
func (b *dispatchBuilder) addTo(r *resources) {
	listeners := innerListeners(b.proxy.logLevel(), b.egress)
	for _, p := range b.outside.namedPorts() {
		name := byNameListener(p.number)
		listeners = append(listeners, b.hosts.listeners(p)...)
		r.clusters = append(r.clusters, newResource(name, outsideHop(name, name, p.others, "")))
		reading := readingHop(p.number, p.others, "")
		r.clusters = append(r.clusters, newResource(reading.Name, reading))
	}
	for _, l := range listeners {
		r.addListener(l)
	}
	r.addListener(b.listener())
}

// byNameListener names the internal listener for a port of destinations that are dialed by name, and its cluster.
func byNameListener(port uint16) string { return fmt.Sprint(byNamePrefix, port) }

// listener returns the listener for captured connections. Changes of the mesh affect only its matcher. Its clients are
// inside the pod, but it needs keepalive too: the kernel forgets the redirect of a connection without packets, after a
// minute if it is half-closed.
func (b *dispatchBuilder) listener() *listenerv3.Listener {
	logs := b.proxy.logLevel().outbound()
	l := &listenerv3.Listener{
		Name: captureListener, Address: addressOf(netip.AddrPortFrom(loopback, OutboundPort)),
		TrafficDirection: corev3.TrafficDirection_OUTBOUND, SocketOptions: probeOptions(),
		ListenerFilters: []*listenerv3.ListenerFilter{originalDestination()},
		FilterChains: []*listenerv3.FilterChain{
			b.onDemandChain(),
			{Name: byNameChain, Filters: hopFilters(byNameChain+"|%DOWNSTREAM_LOCAL_PORT%",
				tcpProxy("dispatch", blockedCluster, nil))},
		},
	}
	for _, cluster := range slices.Compact([]string{blockedCluster, b.outside.unknownCluster()}) {
		chain := tcpChain(cluster, logs)
		chain.Name = cluster
		l.FilterChains = append(l.FilterChains, chain)
	}
	port := input("port", &inputsv3.DestinationPortInput{})
	public := useChain(b.outside.unknownCluster())
	cases := map[string]*onMatch{}
	for number, p := range b.outside.ports {
		others := public
		if len(p.names) > 0 || p.explains {
			others = useChain(byNameChain)
		}
		cases[strconv.Itoa(int(number))] = ifDialed(p.ranges(), useChain(onDemandChain), others)
	}
	if len(cases) > 0 {
		public = nested(byValue(port, cases, public))
	}
	// A connection to the listener's own port would loop, so it is blocked. For an address that may be in the mesh, the
	// proxy asks the agent. Any other address is decided by its port.
	l.FilterChainMatcher = byValue(port, map[string]*onMatch{strconv.Itoa(OutboundPort): useChain(blockedCluster)},
		ifDialed(slices.Concat(privateRanges, b.publicRanges), useChain(onDemandChain), public))
	alsoListen(b.proxy, l, netip.AddrPortFrom(netip.IPv6Loopback(), OutboundPort))
	return l
}

// ifDialed branches on whether the dialed address is in one of the ranges.
func ifDialed(ranges []netip.Prefix, then, otherwise *onMatch) *onMatch {
	return ifAddress(&inputsv3.DestinationIPInput{}, ranges, then, otherwise)
}

// ifAddress branches on whether the address that a matcher input yields is in one of the ranges.
func ifAddress(address proto.Message, ranges []netip.Prefix, then, otherwise *onMatch) *onMatch {
	if len(ranges) == 0 {
		return otherwise
	}
	in := &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_CustomMatch{
		CustomMatch: input("ranges", &ipv3.Ip{StatPrefix: onDemandChain, CidrRanges: cidrRanges(ranges)}),
	}
	return firstOf([]*matchCase{caseOf(&condition{Input: input("ip", address), Matcher: in}, then)}, otherwise)
}

// onDemandChain returns the filter chain for addresses that may be in the mesh. It reports its connections, so that the
// agent knows which addresses are in use. An Envoy process requests each cluster name only once. So the report of a
// new connection also makes the agent send a cluster again that it has dropped.
func (b *dispatchBuilder) onDemandChain() *listenerv3.FilterChain {
	p := tcpProxy("outbound", blockedCluster, onlyIf(b.proxy.logLevel().outbound(), endedConnections()))
	p.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{
		AccessLogFlushInterval: durationpb.New(b.usageInterval), FlushAccessLogOnStart: true,
	}
	reported := onlyTypes(datav3.AccessLogType_TcpConnectionStart, tcpPeriodic)
	p.AccessLog = append(p.AccessLog, newLog("agent", reported, usageLog))
	return &listenerv3.FilterChain{Name: onDemandChain, Filters: hopFilters(dialedAddress, waitForCluster(p))}
}

// endedConnections selects the end of each TCP connection, unless it leads to an internal listener. That has its own
// logs and counters.
func endedConnections() *logFilter {
	return allFilters(onlyTypes(datav3.AccessLogType_TcpConnectionEnd),
		satisfies(`!has(upstream.address) || !upstream.address.startsWith("envoy://")`))
}

// onlyIf returns copies of logs that omit the entries which a filter rejects.
func onlyIf(logs []*accesslogv3.AccessLog, filter *logFilter) (out []*accesslogv3.AccessLog) {
	for _, log := range logs {
		log = proto.CloneOf(log)
		if log.Filter == nil {
			log.Filter = filter
		} else {
			log.Filter = allFilters(filter, log.Filter)
		}
		out = append(out, log)
	}
	return out
}

// usageLog configures the access log with which a proxy reports the addresses that it uses.
var usageLog = func() proto.Message {
	service := agentAPI(corev3.ApiConfigSource_GRPC).GrpcServices[0]
	service.InitialMetadata = []*corev3.HeaderValue{{Key: usageLogName, Value: "1"}}
	service.GetEnvoyGrpc().RetryPolicy = nil // the next entry opens a new stream
	return &grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: &grpclogv3.CommonGrpcAccessLogConfig{
		LogName: usageLogName, GrpcService: service, TransportApiVersion: corev3.ApiVersion_V3,
		BufferSizeBytes: wrapperspb.UInt32(0), // unbuffered, because a connection may be waiting for its cluster
	}}
}()

// waitForCluster makes a TCP proxy request a cluster that it lacks, and wait up to lookupTimeout for it.
func waitForCluster(p *tcpproxyv3.TcpProxy) *tcpproxyv3.TcpProxy {
	p.OnDemand = &tcpproxyv3.TcpProxy_OnDemand{OdcdsConfig: lookups, Timeout: durationpb.New(lookupTimeout)}
	return p
}

// selectCluster returns a filter that overrides the cluster of the TCP proxy after it.
func selectCluster(format string, more ...*statev3.FilterStateValue) *listenerv3.Filter {
	return networkFilter("cluster",
		&tcpstatev3.Config{OnNewConnection: append(more, filterState(clusterState, format))})
}

// textState is like filterState, for a key that has no meaning to Envoy.
func textState(key, format string) *statev3.FilterStateValue {
	v := filterState(key, format)
	v.FactoryKey = "envoy.string"
	return v
}

// stateText returns the format string for a value of the filter state.
func stateText(key string) string { return "%FILTER_STATE(" + key + ":PLAIN)%" }

// filterState sets a key of the filter state to the result of a format string.
func filterState(key, format string) *statev3.FilterStateValue {
	return &statev3.FilterStateValue{
		Key:   &statev3.FilterStateValue_ObjectKey{ObjectKey: key},
		Value: &statev3.FilterStateValue_FormatString{FormatString: textFormat(format)},
	}
}

func textFormat(format string) *corev3.SubstitutionFormatString {
	return &corev3.SubstitutionFormatString{Format: &corev3.SubstitutionFormatString_TextFormatSource{
		TextFormatSource: inlineText(format),
	}}
}
