package ads

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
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

type (
	matcher   = xdsmatcherv3.Matcher
	onMatch   = xdsmatcherv3.Matcher_OnMatch
	matchCase = xdsmatcherv3.Matcher_MatcherList_FieldMatcher
	condition = xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate
)

// input wraps the input, custom match or action of a matcher.
func input(name string, m proto.Message) *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: name, TypedConfig: pack(m)}
}

func useChain(name string) *onMatch {
	return &onMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{Action: input(name, wrapperspb.String(name))}}
}

func nested(m *matcher) *onMatch {
	return &onMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Matcher{Matcher: m}}
}

// byValue returns a matcher that selects the case whose key equals the input.
func byValue(in *xdscorev3.TypedExtensionConfig, cases map[string]*onMatch, otherwise *onMatch) *matcher {
	return &matcher{OnNoMatch: otherwise, MatcherType: &xdsmatcherv3.Matcher_MatcherTree_{
		MatcherTree: &xdsmatcherv3.Matcher_MatcherTree{
			Input: in, TreeType: &xdsmatcherv3.Matcher_MatcherTree_ExactMatchMap{
				ExactMatchMap: &xdsmatcherv3.Matcher_MatcherTree_MatchMap{Map: cases},
			},
		},
	}}
}

// ifALPN selects a chain if the client offers one of the protocols.
func ifALPN(protocols []string, chain string, otherwise *onMatch) *onMatch {
	var cases []*matchCase
	for _, p := range protocols { // the input has the form 'a','b'
		has := &xdsmatcherv3.StringMatcher{MatchPattern: &xdsmatcherv3.StringMatcher_Contains{Contains: "'" + p + "'"}}
		cases = append(cases, textCase(input("alpn", &inputsv3.ApplicationProtocolInput{}), has, useChain(chain)))
	}
	return firstOf(cases, otherwise)
}

func textCase(in *xdscorev3.TypedExtensionConfig, text *xdsmatcherv3.StringMatcher, then *onMatch) *matchCase {
	return caseOf(&condition{
		Input: in, Matcher: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{ValueMatch: text},
	}, then)
}

func caseOf(c *condition, then *onMatch) *matchCase {
	return &matchCase{OnMatch: then, Predicate: &xdsmatcherv3.Matcher_MatcherList_Predicate{
		MatchType: &xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: c},
	}}
}

// firstOf selects the first case that matches.
func firstOf(cases []*matchCase, otherwise *onMatch) *onMatch {
	if len(cases) == 0 {
		return otherwise
	}
	list := &xdsmatcherv3.Matcher_MatcherList{Matchers: cases}
	return nested(&matcher{OnNoMatch: otherwise, MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: list}})
}

func ifTLS(then, otherwise *onMatch) *matcher {
	return byValue(input("transport", &inputsv3.TransportProtocolInput{}), map[string]*onMatch{"tls": then}, otherwise)
}

// The ALPN values of mesh clients.
var meshHTTP, meshTCP = []string{alpnHTTP, alpnHTTP2, "istio-http/1.0"}, []string{alpnTCP, "istio-peer-exchange"}

// selectChain returns the matcher that selects a chain for one port, given its mTLS mode and its protocol. port is the
// application's port, and dialed is the one that clients dial. They differ only for an explicit listener.
func (o *own) selectChain(port, dialed uint16, mode policy.Mode, protocol mesh.Protocol) *matcher {
	mtlsChain := o.httpChain(mtlsHTTPChain)
	plainChain := o.httpChain(plainHTTPChain)
	precheck := o.precheckSuffix(port)
	mtlsTCP := mtlsTCPChain + precheck
	// opaque passes bytes on without decrypting or parsing them.
	opaque := useChain(plainTCPChain + precheck + guarded)
	// plain is the choice for plaintext, strict for every connection under STRICT, and permissive for TLS under
	// PERMISSIVE, where only the ALPN tells a mesh client from the application's own TLS.
	var plain, strict, permissive *onMatch
	switch protocol {
	case mesh.HTTP, mesh.HTTP2:
		plain = useChain(plainChain)
		strict = useChain(mtlsChain)
		permissive = ifALPN(append(meshHTTP, meshTCP...), mtlsChain, opaque)
	case mesh.TCP:
		opaque = useChain(plainTCPChain + precheck)
		plain = opaque
		strict = useChain(mtlsTCP)
		permissive = ifALPN(append(meshHTTP, meshTCP...), mtlsTCP, opaque)
	default:
		// The protocol is not declared, so it is detected. late.go explains what the application's answers change.
		http := meshHTTP
		plain = opaque
		strict = useChain(mtlsTCP + guarded)
		if o.answered.onlyHTTP(dialed) {
			http = append(http, alpnLate)
			plain = ifLate(plainChain, plain)
			strict = ifLate(mtlsChain, strict)
		} else {
			mtlsChain += undeclared
			plainChain += undeclared
		}
		plain = ifALPN(plainHTTP, plainChain, plain)
		strict = ifALPN(append(http, "h2", "http/1.1"), mtlsChain, strict)
		permissive = ifALPN(http, mtlsChain, ifALPN(meshTCP, mtlsTCP+guarded, opaque))
	}
	switch mode {
	case policy.Disable:
		return ifTLS(opaque, plain)
	case policy.Permissive:
		return ifTLS(permissive, plain)
	}
	// A handshake that starts after detectFor still succeeds, and plaintext fails it.
	return ifTLS(strict, strict)
}

// protocolAt returns a port's protocol: that of its policy, or else the declared one.
func (o *own) protocolAt(port uint16, declared mesh.Protocol) mesh.Protocol {
	switch o.policies.Set().Port(port).Protocol {
	case policy.ProtocolHTTP1, policy.ProtocolHTTP2, policy.ProtocolGRPC:
		return mesh.HTTP
	case policy.ProtocolOpaque, policy.ProtocolTLS:
		return mesh.TCP
	}
	return declared
}

// capturedInbound returns the listener for all of the pod's ports. Connections must not be handed to other listeners
// from here: a packet with a service's address would leave again with the pod's identity.
func (o *own) capturedInbound() *listenerv3.Listener {
	declared := o.declaredProtocols()
	ports := slices.AppendSeq(slices.Concat(o.edge().HTTPS, o.answered.http), maps.Keys(declared))
	for _, modes := range o.modes.all() {
		ports = slices.AppendSeq(ports, maps.Keys(modes.Ports))
	}
	for _, p := range o.policies.Set().Ports {
		ports = append(ports, p.Port)
	}
	cases := map[string]*onMatch{}
	plaintext := false
	for _, port := range append(ports, 0) {
		plaintext = plaintext || o.modes.at(port) != policy.Strict
		cases[strconv.Itoa(int(port))] = nested(o.portMatcher(port, port, declared[port]))
	}
	others := cases["0"] // port 0 stands for all ports without settings of their own
	delete(cases, "0")
	for _, port := range []int{AdminPort, OutboundPort, InboundPort} { // they would lead back to the proxy
		cases[strconv.Itoa(port)] = useChain(noChain)
	}
	l := o.inboundListener(netip.AddrPortFrom(netip.IPv4Unspecified(), InboundPort), inboundCluster, "", plaintext)
	l.FilterChainMatcher = byValue(input("port", &inputsv3.DestinationPortInput{}), cases, others)
	readProxyProtocolOn(l, o.edge().ProxyProtocol)
	l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, originalDestination())
	o.alsoListen(l, netip.AddrPortFrom(netip.IPv6Unspecified(), InboundPort))
	return l
}

// explicitInbound returns the listener for one port of the application.
func (o *own) explicitInbound(in Inbound, cluster string) *listenerv3.Listener {
	declared := in.Protocol
	mode := o.modes.at(in.Port)
	if declared == mesh.Unknown {
		declared = o.declaredProtocols()[in.Listen.Port()]
	}
	l := o.inboundListener(in.Listen, cluster, fmt.Sprint("@", in.Port), mode != policy.Strict)
	l.FilterChainMatcher = o.portMatcher(in.Port, in.Listen.Port(), declared)
	if slices.Contains(o.edge().ProxyProtocol, in.Port) {
		l.ListenerFilters = slices.Insert(l.ListenerFilters, 0, proxyProtocol())
	}
	return l
}

// inboundListener returns a listener without its matcher. scope is the suffix of its ECDS names: "@8080" for the
// explicit listener of port 8080, and "" for captured traffic. Without plaintext, it lacks the plaintext chains, so
// that Envoy drains their connections.
func (o *own) inboundListener(address netip.AddrPort, cluster, scope string, plaintext bool) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name: "inbound|" + address.String(), Address: addressOf(address),
		TrafficDirection: corev3.TrafficDirection_INBOUND, AccessLog: o.refusalLogs(),
	}
	detect(l, tlsInspector(), httpInspector())
	l.ListenerFilters = append(l.ListenerFilters, markPrompt())
	application := dialedAddress
	if scope != "" {
		application = loopback.String() + ":" + scope[1:]
	}
	addHTTP := func(name string, socket *corev3.TransportSocket) {
		chain := &listenerv3.FilterChain{
			Name: o.httpChain(name), Filters: o.inboundHTTP(name, cluster, scope), TransportSocket: socket,
		}
		l.FilterChains = append(l.FilterChains, chain, reportingAnswers(chain))
	}
	addTCP := func(name string, socket *corev3.TransportSocket) {
		add := func(name string, filters []*listenerv3.Filter) {
			chain := &listenerv3.FilterChain{Name: name, Filters: filters, TransportSocket: socket}
			twin := &listenerv3.FilterChain{Name: name + guarded, Filters: withGuard(filters), TransportSocket: socket}
			l.FilterChains = append(l.FilterChains, chain, reportingOthers(twin))
		}
		add(name, o.inboundTCP(name, cluster, scope))
		if o.precheck.used {
			add(name+prechecked, o.precheckedTCP(name, cluster, scope, application))
		}
	}
	roots := o.proxy.clientRoots()
	addHTTP(mtlsHTTPChain, meshServer(o.trust, roots, "h2", "http/1.1"))
	addTCP(mtlsTCPChain, meshServer(o.trust, roots))
	for _, chain := range l.FilterChains {
		chain.TransportSocketConnectTimeout = durationpb.New(closer.HandshakeTimeout)
	}
	if plaintext {
		addHTTP(plainHTTPChain, nil)
		addTCP(plainTCPChain, nil)
		if len(o.proxy.Certificates) > 0 {
			l.FilterChains = append(l.FilterChains, o.terminatingChain(cluster, scope))
		}
	}
	return l
}

// policyFilter is a filter that the agent serves over ECDS. message is the end of its type URL.
type policyFilter struct{ name, message string }

var (
	tcpPolicyFilters = []policyFilter{
		{envoy.TCPCustom, "network.rbac.v3.RBAC"}, {envoy.TCPExtAuthz, "network.ext_authz.v3.ExtAuthz"},
		{envoy.TCPAudit, "network.rbac.v3.RBAC"}, {envoy.TCPDeny, "network.rbac.v3.RBAC"},
		{envoy.TCPAllow, "network.rbac.v3.RBAC"},
	}
	closeFilter = policyFilter{closer.Filter, "network.wasm.v3.Wasm"}
)

func (f policyFilter) source() *corev3.ExtensionConfigSource {
	return &corev3.ExtensionConfigSource{
		ConfigSource: fromAgent, TypeUrls: []string{"type.googleapis.com/envoy.extensions.filters." + f.message},
	}
}

func (f policyFilter) network(scope string) *listenerv3.Filter {
	return &listenerv3.Filter{
		Name: f.name + scope, ConfigType: &listenerv3.Filter_ConfigDiscovery{ConfigDiscovery: f.source()},
	}
}

func (f policyFilter) http(scope string) *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{
		Name: f.name + scope, ConfigType: &hcmv3.HttpFilter_ConfigDiscovery{ConfigDiscovery: f.source()},
	}
}

// inboundTCP returns the filters of an inbound TCP chain: the one that closes connections on the agent's order, the
// policies, and the TCP proxy. fields are added to its access log.
func (o *own) inboundTCP(chain, cluster, scope string, fields ...map[string]string) []*listenerv3.Filter {
	filters := []*listenerv3.Filter{closeFilter.network("")}
	for _, f := range tcpPolicyFilters {
		filters = append(filters, f.network(scope))
	}
	logs := append(o.inboundLogs(chain, false, append(fields, envoy.DecisionFields(false))...), reportConnections(scope))
	p := tcpProxy("inbound", cluster, logs)
	p.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{
		FlushAccessLogOnConnected: chain == plainTCPChain, AccessLogFlushInterval: durationpb.New(reportEvery),
	}
	return append(filters, networkFilter("tcp", p))
}
