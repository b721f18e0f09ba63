package ads

import (
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/policy/envoy"
)

// httpPolicyFilters are in every chain, so that a change of the policies drains no connection.
var httpPolicyFilters = []policyFilter{
	{envoy.HTTPDecode, "http.lua.v3.Lua"},
	{envoy.HTTPCustom, "http.rbac.v3.RBAC"}, {envoy.HTTPExtAuthz, "http.ext_authz.v3.ExtAuthz"},
	{envoy.HTTPJWT, "http.jwt_authn.v3.JwtAuthentication"}, {envoy.HTTPAudit, "http.rbac.v3.RBAC"},
	{envoy.HTTPDeny, "http.rbac.v3.RBAC"}, {envoy.HTTPAllow, "http.rbac.v3.RBAC"},
}

// inboundHTTP returns the filters of an inbound HTTP chain.
func (o *own) inboundHTTP(chain, cluster, scope string) []*listenerv3.Filter {
	var filters []*hcmv3.HttpFilter
	for _, f := range httpPolicyFilters {
		filterScope := scope
		if f.name == envoy.HTTPDecode && o.proxy.Waypoint {
			filterScope = "" // each script takes Envoy 0.1 MB in each thread, so a waypoint's many chains share one
		}
		filters = append(filters, f.http(filterScope))
	}
	logs := append(o.requestLogs(chain), reportRequests(scope))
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
	o.atEdge(m, chain, cluster)
	envoy.PathNormalization(o.policies.Set().Paths(), m)
	return []*listenerv3.Filter{closeFilter.network(""), networkFilter("http", m)}
}
