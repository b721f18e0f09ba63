package ads

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"sync"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	httpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	sniv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/sni_dynamic_forward_proxy/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/wasm/hop"
)

// A listener for each port recognizes destinations by the Host of a request or by the TLS server name. The proxy resolves
// that name itself, so a client gains nothing by sending it to another address. The names are only in the listener's
// matcher and in its routes, which come by RDS. So a change to one name drains no connection to another.
const (
	forwardPrefix = "forward|"
	// readingPrefix starts the names of the listeners that read the names, and of the hops to them.
	readingPrefix = "named|"
	// othersCluster formats the cluster for connections without a known name, which comes from outsideHop.
	othersCluster = "%DYNAMIC_METADATA(" + clusterMetadata + ":" + othersKey + ")%"
	// hostState is the filter state with the name that the client sent. hostFilter names the filter that sets it.
	hostState, hostFilter = "chancery.host", "host"
	// requestHost formats the Host without its port and a final dot: "a.example.:80" yields "a.example". A malformed
	// Host yields "-", because a wildcard may have matched another part of it than the name.
	requestHost = `%CEL(re.extract(request.host, r"^([-\w.]*\w)\.?(:\d+)?$", r"\1"))%`
	// otherHost formats a Host that matches no name. It is reported too, because a ServiceEntry may open that host
	// while the request lasts.
	otherHost  = "%REQ(:AUTHORITY):260%"
	serverName = "%REQUESTED_SERVER_NAME%"
)

// hostPath is where a name leads. The names with equal paths share a filter chain and a virtual host.
type hostPath struct {
	cluster string
	// forwardTo is the format string of HOST:PORT, if Envoy's dynamic forward proxy serves the path.
	forwardTo string
	// guarded is set for a wildcard host, which must not resolve into the cluster or to a local address; see dnsCache.
	guarded bool
	// namesServer is set if the proxy starts TLS, with the name that the client sent.
	namesServer bool
}

// namedHosts builds the listeners, routes and clusters for the destinations that one proxy recognizes by name.
type namedHosts struct {
	proxy    *Proxy
	trust    Trust
	networks []netip.Prefix // see mesh.Settings.Networks
	outside  *outsidePorts
}

func newNamedHosts(in *proxyInputs, outside *outsidePorts) *namedHosts {
	return &namedHosts{proxy: in.proxy, trust: in.trust, networks: in.settings.Networks, outside: outside}
}

// pathOf returns the path to a port of a destination that is dialed by name. socket is nil unless Envoy's dynamic
// forward proxy serves the path.
func (h *namedHosts) pathOf(d *mesh.Destination, port uint16) (_ hostPath, socket *corev3.TransportSocket) {
	p := portOf(d, port)
	to := hostPath{cluster: clusterName(d.Name, port), guarded: outsideOf(d).Kind == mesh.ByWildcard}
	to.namesServer = to.guarded && startsTLS(d) && p.TLS.SNI == ""
	switch {
	case h.outside.passthrough && !altersTraffic(d):
		return hostPath{cluster: passthroughCluster}, nil
	case d.OnlyRefuses() || (len(p.Endpoints) == 0 && d.Outside != nil):
		return hostPath{cluster: blockedCluster}, nil
	case !forwarded(p):
		return to, nil
	}
	e := p.Endpoints[0]
	if e.Address == d.DialedName() {
		e.Address = stateText(hostState)
	}
	to.forwardTo = fmt.Sprint(e.Address, ":", e.Port)
	socket = socketOf(d, p, h.trust)
	if socket == rawSocket() && d.Outside != nil { // share a cluster, because each has a copy of every cached host
		to.cluster = "hosts"
		if to.guarded {
			to.cluster = "wildcards"
		}
	}
	to.cluster = forwardPrefix + to.cluster
	return to, socket
}

// state returns the filter state for a path, given the format string of the name that the client sent.
func (to hostPath) state(name string) []*statev3.FilterStateValue {
	all := []*statev3.FilterStateValue{
		textState(hostState, name), filterState("envoy.upstream.dynamic_host", cmp.Or(to.forwardTo, "-")),
	}
	if to.namesServer {
		all = append(all, filterState("envoy.network.upstream_server_name", name))
	}
	return all
}

// addForwarding adds the clusters of the forwarded names.
func (h *namedHosts) addForwarding(r *resources) {
	added := map[string]bool{}
	for _, p := range h.outside.ports {
		for _, d := range p.names {
			if to, socket := h.pathOf(d, p.number); socket != nil && !added[to.cluster] {
				added[to.cluster] = true
				r.clusters = append(r.clusters, newResource(to.cluster, h.forwardCluster(to, socket)))
			}
		}
	}
}

func readingListener(port uint16) string { return fmt.Sprint(readingPrefix, port) }

// readingHop returns the hop to a port's readingListener, for the connections that have the same cluster others.
func readingHop(port uint16, others, endpoints string) *clusterv3.Cluster {
	return outsideHop(readingListener(port)+"|"+others, readingListener(port), others, endpoints)
}

// listeners returns the internal listeners for the captured connections to a port whose address selects no destination.
// The second gets them first, and hands only TLS and HTTP on to the inspectors of the other.
func (h *namedHosts) listeners(p *outsidePort) []*listenerv3.Listener {
	logs := h.proxy.logLevel().outbound(map[string]string{"host": stateText(hostState)})
	cluster := either(protocolIs(hop.TLS, hop.HTTP1, hop.HTTP2), readingListener(p.number)+"|", "") + othersCluster
	first := &listenerv3.Listener{
		StatPrefix: "outbound", TrafficDirection: corev3.TrafficDirection_OUTBOUND,
		// A late request must not pass through.
		FilterChains: []*listenerv3.FilterChain{{Filters: withGuard(detecting(p.waits, cluster, p.byAddress(logs)))}},
	}
	return []*listenerv3.Listener{
		makeInternal(h.reader(p, logs), readingListener(p.number)), makeInternal(first, byNameListener(p.number)),
	}
}

// byAddress returns the TCP proxy for the port's connections without a known name.
func (p *outsidePort) byAddress(logs []*accesslogv3.AccessLog) *tcpproxyv3.TcpProxy {
	proxy := waitForCluster(tcpProxy("outbound", blockedCluster, logs))
	if p.others == blockedCluster {
		awaitDNS(proxy)
	}
	return proxy
}

// reader returns the listener that selects a destination by the TLS server name or the Host.
func (h *namedHosts) reader(p *outsidePort, logs []*accesslogv3.AccessLog) *listenerv3.Listener {
	l := &listenerv3.Listener{StatPrefix: "outbound", TrafficDirection: corev3.TrafficDirection_OUTBOUND}
	detect(l, tlsInspector(), httpInspector())
	if p.waits {
		l.ListenerFiltersTimeout = noTimeout
	}
	chain := func(name string, filters ...*listenerv3.Filter) *onMatch {
		l.FilterChains = append(l.FilterChains, &listenerv3.FilterChain{Name: name, Filters: filters})
		return useChain(name)
	}
	m := httpProxy("outbound", "", logs, httpFilter(hostFilter, &httpstatev3.Config{}))
	routeToCluster(m, stateText(othersKey))
	m.RouteSpecifier = routesFromAgent(fmt.Sprint(p.number))
	m.LocalReplyConfig = explainRefusals()
	const httpChain = "http-explained"
	chain(httpChain, selectCluster(othersCluster, textState(othersKey, othersCluster)), networkFilter("http", m))
	byAddress := p.byAddress(logs)
	otherTCP := chain("others", selectCluster(othersCluster), httpGuard(), networkFilter("tcp", byAddress))
	otherTLS := otherTCP
	if !h.outside.passthrough {
		selectAndName := selectCluster(othersCluster, textState(hostState, serverName))
		otherTLS = chain("others-tls", selectAndName, networkFilter("tcp", byAddress))
	} else if p.others == blockedCluster {
		otherTLS = chain("tls", tcpChain(passthroughCluster, logs).Filters...)
	}
	var cases []*matchCase
	chains := map[hostPath]*onMatch{}
	for _, d := range p.names {
		to, _ := h.pathOf(d, p.number)
		// The names of HTTP ports are matched by namedHosts.routes. TLS to an external destination's HTTP port is
		// treated as TLS to an unknown address.
		if portOf(d, p.number).Protocol != mesh.TCP {
			if d.External == nil {
				continue
			}
			to = hostPath{cluster: h.outside.unknownCluster()} // and not that of a wildcard
		}
		if chains[to] == nil {
			chains[to] = chain(fmt.Sprint(to), h.serverNameFilters(to, logs)...)
		}
		cases = append(cases, ifServerName(d.DialedName(), chains[to]))
	}
	l.FilterChainMatcher = ifTLS(firstOf(cases, otherTLS), ifALPN(plainHTTP, httpChain, otherTCP))
	return l
}

// explainRefusals replaces Envoy's "no healthy upstream" for a request that nothing opens.
var explainRefusals = sync.OnceValue(func() *hcmv3.LocalReplyConfig {
	// The page is in docs/traffic. Any other text drains connections, so correct it only with a new listenerMark.
	const reason = "Chancery's proxy has no open destination for %REQ(:AUTHORITY):260% at " + dialedAddress + ". " +
		"A ServiceEntry can open it; see docs/traffic/gateways.md#egress.\n"
	unopened := `xds.cluster_name == "` + blockedCluster + `" || xds.cluster_name.startsWith("` + innerPrefix + `")`
	const excluded = "%REQ(:AUTHORITY):260% resolves into a network that Chancery's proxy excludes for wildcard " +
		"hosts. List the exact host in the ServiceEntry, or see mesh.clusterNetworks.\n"
	denied := `has(response.code_details) && response.code_details.contains("address_denied")`
	config := proto.CloneOf(outboundResets())
	config.Mappers = append(config.Mappers,
		&hcmv3.ResponseMapper{Filter: satisfies(denied), BodyFormatOverride: textFormat(excluded)},
		&hcmv3.ResponseMapper{
			Filter: allFilters(flagged("UH"), satisfies(unopened)), BodyFormatOverride: textFormat(reason),
		})
	return config
})

// ifServerName matches the TLS server name against a host, which may start with a wildcard.
func ifServerName(name string, then *onMatch) *matchCase {
	is := &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Exact{Exact: name}, IgnoreCase: true}
	if suffix, wildcard := strings.CutPrefix(name, "*"); wildcard {
		is.MatchPattern = &xdsmatcherv3.StringMatcher_Suffix{Suffix: suffix}
	}
	return textCase(input("name", &inputsv3.ServerNameInput{}), is, then)
}

// serverNameFilters returns the filters of the chain for the TLS connections whose server name leads to a path.
func (h *namedHosts) serverNameFilters(to hostPath, logs []*accesslogv3.AccessLog) []*listenerv3.Filter {
	filters := []*listenerv3.Filter{
		networkFilter(hostFilter, &tcpstatev3.Config{OnNewConnection: to.state(serverName)}),
	}
	if to.forwardTo != "" { // unlike the router, the TCP proxy cannot wait for DNS
		filters = append(filters, networkFilter("resolve", &sniv3.FilterConfig{DnsCacheConfig: h.dnsCache(to.guarded)}))
	}
	return append(filters, tcpChain(to.cluster, logs).Filters...)
}

// routes returns the routes of a port, with one virtual host for each path. p is nil if the port has no
// destinations.
func (h *namedHosts) routes(name string, p *outsidePort) *routev3.RouteConfiguration {
	m := httpProxy("", "", nil)
	routeToCluster(m, "")
	config := m.GetRouteConfig()
	config.Name = name
	config.IgnorePortInHostMatching = true // or a client could choose a port that passes through in plaintext
	config.VirtualHosts[0].TypedPerFilterConfig = setState(textState(hostState, otherHost))
	hosts := map[hostPath]*routev3.VirtualHost{}
	for _, d := range cmp.Or(p, new(outsidePort)).names {
		host := d.DialedName()
		if host == mesh.AnyHost {
			continue
		}
		to, _ := h.pathOf(d, p.number)
		if hosts[to] == nil {
			hosts[to] = &routev3.VirtualHost{
				Name: host, Routes: routesTo(to.cluster, false).RouteConfig.VirtualHosts[0].Routes,
				TypedPerFilterConfig: setState(to.state(requestHost)...),
			}
			config.VirtualHosts = append(config.VirtualHosts, hosts[to])
		}
		hosts[to].Domains = append(hosts[to].Domains, host, host+".")
	}
	return config
}

// setState returns the configuration with which a virtual host makes hostFilter set some filter state.
func setState(values ...*statev3.FilterStateValue) map[string]*anypb.Any {
	return map[string]*anypb.Any{hostFilter: pack(&httpstatev3.Config{OnRequestHeaders: values})}
}
