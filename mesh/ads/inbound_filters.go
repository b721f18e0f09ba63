package ads

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/gateway"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// inboundFilters builds the filters of the chains that lead to the application, or to a waypoint's backends.
type inboundFilters struct {
	set      *policy.Set
	edge     gateway.Edge
	waypoint bool
	logs     *inboundLogger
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

// httpPolicyFilters are in every chain, so that a change of the policies drains no connection.
var httpPolicyFilters = []policyFilter{
	{envoy.HTTPDecode, "http.lua.v3.Lua"},
	{envoy.HTTPCustom, "http.rbac.v3.RBAC"}, {envoy.HTTPExtAuthz, "http.ext_authz.v3.ExtAuthz"},
	{envoy.HTTPJWT, "http.jwt_authn.v3.JwtAuthentication"}, {envoy.HTTPAudit, "http.rbac.v3.RBAC"},
	{envoy.HTTPDeny, "http.rbac.v3.RBAC"}, {envoy.HTTPAllow, "http.rbac.v3.RBAC"},
}

// http returns the filters of an inbound HTTP chain.
func (c *inboundFilters) http(chain, cluster, scope string) []*listenerv3.Filter {
	var filters []*hcmv3.HttpFilter
	for _, f := range httpPolicyFilters {
		filterScope := scope
		if f.name == envoy.HTTPDecode && c.waypoint {
			filterScope = "" // each script takes Envoy 0.1 MB in each thread, so a waypoint's many chains share one
		}
		filters = append(filters, f.http(filterScope))
	}
	logs := append(c.logs.requestLogs(chain), reportRequests(scope))
	m := httpProxy("inbound", cluster, logs, filters...)
	if chain == mtlsHTTPChain {
		guardOnlyUpgrades(m)
		trustClients(m, remoteWindow)
	} else {
		guardClients(m)
	}
	m.AccessLogOptions = &hcmv3.HttpConnectionManager_HcmAccessLogOptions{
		AccessLogFlushInterval: durationpb.New(reportEvery),
	}
	// The application gets the verified identity in X-Forwarded-Client-Cert, and never a value that the client sent.
	m.ForwardClientCertDetails = hcmv3.HttpConnectionManager_SANITIZE_SET
	m.SetCurrentClientCertDetails = &hcmv3.HttpConnectionManager_SetCurrentClientCertDetails{Uri: true}
	c.atEdge(m, chain, cluster)
	envoy.PathNormalization(c.set.Paths(), m)
	return []*listenerv3.Filter{closeFilter.network(""), networkFilter("http", m)}
}

// atEdge adapts an inbound connection manager to a gateway.
func (c *inboundFilters) atEdge(m *hcmv3.HttpConnectionManager, chain, cluster string) {
	envoy.AdaptToGateway(m, c.edge)
	if chain != httpsChain {
		return
	}
	limitHTTPS(m)
	// Browsers choose HTTP/2, which few applications accept without TLS. Only gRPC needs it.
	for _, r := range m.GetRouteConfig().VirtualHosts[0].Routes {
		if r.Match.Grpc == nil {
			r.GetRoute().ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: cluster + http1Suffix}
		}
	}
}

// tcp returns the filters of an inbound TCP chain: the one that closes connections on the agent's order, the
// policies, and the TCP proxy. fields are added to its access log.
func (c *inboundFilters) tcp(chain, cluster, scope string, fields ...map[string]string) []*listenerv3.Filter {
	filters := []*listenerv3.Filter{closeFilter.network("")}
	for _, f := range tcpPolicyFilters {
		filters = append(filters, f.network(scope))
	}
	fields = append(fields, envoy.DecisionFields(false))
	logs := append(c.logs.chainLogs(chain, false, fields...), reportConnections(scope))
	p := tcpProxy("inbound", cluster, logs)
	p.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{
		FlushAccessLogOnConnected: chain == plainTCPChain, AccessLogFlushInterval: durationpb.New(reportEvery),
	}
	return append(filters, networkFilter("tcp", p))
}
