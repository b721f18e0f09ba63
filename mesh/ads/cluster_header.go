package ads

import (
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
)

// clusterHeader carries the cluster's name from the connection manager to its router. It is overwritten before a route
// is chosen, and removed before the request leaves.
const clusterHeader = "x-chancery-cluster"

// routeToCluster makes a connection manager use the cluster that a format string gives.
func routeToCluster(m *hcmv3.HttpConnectionManager, format string) {
	setEarly(m, "cluster", clusterHeader, format)
	config := m.GetRouteConfig()
	config.RequestHeadersToRemove = append(config.RequestHeadersToRemove, clusterHeader)
	for _, host := range config.VirtualHosts {
		for _, r := range host.Routes {
			if action := r.GetRoute(); action != nil {
				action.ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: clusterHeader}
			}
		}
	}
}

// setEarly makes a connection manager overwrite a header before any filter sees it.
func setEarly(m *hcmv3.HttpConnectionManager, name, header, format string) {
	set := setHeader(header, format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	m.EarlyHeaderMutationExtensions = append(slices.Clip(m.EarlyHeaderMutationExtensions), earlyMutation(name, set))
}
