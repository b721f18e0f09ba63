package ads

import (
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	tcpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	headerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/proxy_protocol/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/precheck"
)

// Where a policy may deny a TCP connection, it reaches the application through an internal listener, the precheck. The
// precheck applies the policies at the handshake, whereas Envoy's policy filters wait for the client's first bytes; see
// policy/wasm/precheck.
const (
	// precheckName names that listener, and the cluster that leads to it.
	precheckName = "precheck"
	// prechecked is the suffix of a TCP chain's twin that uses the precheck.
	prechecked = "-prechecked"
	// targetKey is the filter state with the application's cluster, after which the precheck's chains are named.
	targetKey = "chancery.target"
)

// restricts reports whether a policy may deny a TCP connection to a port. Port 0 stands for the ports that no policy
// names.
func restricts(set *policy.Set, port uint16) bool {
	denies := func(a *policy.Authorization) bool {
		return a.Broken != "" || (!a.DryRun && a.Action != policy.Audit)
	}
	admitsAll := func(g *policy.Grant) bool { return g.Open() || g.Ref == policy.Default(policy.DefaultAudit) }
	return slices.ContainsFunc(set.Authorizations, denies) || !slices.ContainsFunc(set.Port(port).Grants, admitsAll)
}

// restrictsAnyPort reports whether a policy may deny any TCP connection.
func restrictsAnyPort(set *policy.Set) bool {
	return restricts(set, 0) ||
		slices.ContainsFunc(set.Ports, func(p policy.PortPolicy) bool { return restricts(set, p.Port) })
}

// precheckSuffix returns the suffix of the TCP chains that a port uses.
func precheckSuffix(set *policy.Set, port uint16) string {
	if restricts(set, port) {
		return prechecked
	}
	return ""
}

// precheckBuilder collects what the inbound listeners of one build ask of the precheck, and then builds it.
type precheckBuilder struct {
	proxy   *Proxy
	filters *inboundFilters
	used    bool                      // the listeners have chains that use the precheck
	chains  []*listenerv3.FilterChain // one for each cluster of the application
}

// tcp returns the filters of an inbound TCP chain that reaches the application's cluster through the precheck.
// application is the format string of the application's address, for the access log.
func (b *precheckBuilder) tcp(chain, cluster, scope, application string) []*listenerv3.Filter {
	filters := b.filters.tcp(chain, precheckName, scope, map[string]string{"upstream_host": application})
	editChain(&listenerv3.FilterChain{Filters: filters}, func(p *tcpproxyv3.TcpProxy) {
		p.UpstreamConnectMode = tcpproxyv3.UpstreamConnectMode_ON_DOWNSTREAM_TLS_HANDSHAKE
		p.MaxEarlyDataBytes = bufferLimit
	}, nil)
	b.addChain(cluster, scope)
	// The precheck's filters deny nothing more here. They keep this listener from accepting connections before the
	// precheck has its policies.
	filters = slices.Insert(filters, len(filters)-1, precheckFilters(scope)...)
	return slices.Insert(filters, 1, hopFilter(), b.describeClient(chain == mtlsTCPChain, cluster))
}

// precheckFilters returns the precheck's DENY and ALLOW filters, which the agent serves over ECDS.
func precheckFilters(scope string) []*listenerv3.Filter {
	const message = "network.rbac.v3.RBAC"
	return []*listenerv3.Filter{
		policyFilter{envoy.PrecheckDeny, message}.network(scope), policyFilter{envoy.PrecheckAllow, message}.network(scope),
	}
}

// describeClient returns a filter that tells the precheck who has connected to which address.
func (b *precheckBuilder) describeClient(mutualTLS bool, cluster string) *listenerv3.Filter {
	c := &tcpstatev3.Config{OnNewConnection: append(hopState(), textState(targetKey, cluster),
		filterState("envoy.filters.listener.original_dst.remote_ip", "%DOWNSTREAM_REMOTE_ADDRESS%"))}
	source := filterState(envoy.AddressKey, "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%")
	if b.proxy.Waypoint { // ztunnel names the caller
		source = filterState(envoy.AddressKey, stateText(envoy.WaypointSourceKey))
		c.OnNewConnection = append(c.OnNewConnection, textState(envoy.WaypointPeerKey, stateText(envoy.WaypointPeerKey)))
	}
	source.FactoryKey = "envoy.network.ip"
	c.OnNewConnection = append(c.OnNewConnection, source)
	if mutualTLS {
		c.OnDownstreamTlsHandshake = []*statev3.FilterStateValue{
			textState(envoy.WaypointPeerKey, "%CEL(connection.uri_san_peer_certificate)%"),
			textState(envoy.NamesKey, ",%DOWNSTREAM_PEER_DNS_SAN%,"),
		}
	}
	shared(slices.Concat(c.OnNewConnection, c.OnDownstreamTlsHandshake)...)
	return networkFilter("client", c)
}

// addChain gives the precheck a chain that leads to a cluster.
func (b *precheckBuilder) addChain(cluster, scope string) {
	if slices.ContainsFunc(b.chains, func(c *listenerv3.FilterChain) bool { return c.Name == cluster }) {
		return
	}
	var logs []*accesslogv3.AccessLog
	if !b.proxy.NoAccessLog {
		logs = append(logs, accessLog(flagged("UF", "UH", "NC"), b.filters.logs.fields(precheckName), map[string]string{
			"event": "connect_failed", "client": "%DOWNSTREAM_REMOTE_ADDRESS%", "server": "%UPSTREAM_HOST%",
			"flags": "%RESPONSE_FLAGS%", "failure": "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
		}))
	}
	p := tcpProxy("inbound", cluster, logs)
	p.StatPrefix = precheckName
	// Otherwise nothing is read before it has connected.
	p.MaxEarlyDataBytes = bufferLimit
	hold, _ := envoy.WasmFilter("chancery.precheck", precheck.Module()) // as in httpGuard
	// A denied connection does not reach hopFilter. So its outer end stays, and logs the denial when the client sends.
	b.chains = append(b.chains, &listenerv3.FilterChain{
		Name: cluster, Filters: append(precheckFilters(scope), hold, hopFilter(), networkFilter("tcp", p)),
	})
}

// addTo adds the precheck, once the inbound listeners are built.
func (b *precheckBuilder) addTo(r *resources) {
	if len(b.chains) == 0 {
		return
	}
	targets := map[string]*onMatch{}
	for _, chain := range b.chains {
		targets[chain.Name] = useChain(chain.Name)
	}
	l := makeInternal(&listenerv3.Listener{
		FilterChains: b.chains, PerConnectionBufferLimitBytes: bufferLimit,
		FilterChainMatcher: byValue(input("target", &inputsv3.FilterStateInput{Key: targetKey}), targets, nil),
	}, precheckName)
	c := hopCluster(precheckName, precheckName)
	c.TransportSocket = transportSocket("line", &headerv3.ProxyProtocolUpstreamTransport{
		Config: new(corev3.ProxyProtocolConfig), TransportSocket: c.TransportSocket,
	})
	r.listeners = slices.Insert(r.listeners, 0, newResource(precheckName, l))
	r.clusters = append(r.clusters, newResource(precheckName, c))
}
