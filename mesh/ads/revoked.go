package ads

import (
	"cmp"
	"slices"
	"sync"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// This file lets the agent close a connection whose peer's certificate is revoked; see mesh/ecds. There are three ways:
//
//   - At either end, a proxy reports each open TCP connection and HTTP request with its peer's certificate.
//   - The server's proxy checks a client's certificate before each HTTP request.
//   - The client's proxy drains its pools of HTTP connections; see markCluster.

var checkFilter = policyFilter{closer.CheckFilter, "http.lua.v3.Lua"}

// addPeerReports adds the reports and the check to each chain that can have a peer with mutual TLS, and lets inbound
// chains explain the agent's decisions. It must be called after the logs of ended requests were added, so that
// reportWhileOpen can keep periodic entries out of them.
func addPeerReports(proxy *Proxy, r *resources) {
	r.editListeners(func(l *listenerv3.Listener) {
		for _, chain := range l.FilterChains {
			if l.TrafficDirection == corev3.TrafficDirection_INBOUND {
				explainDecisions(proxy, chain)
			}
			switch {
			case requiresCertificate(chain):
				reportPeers(chain, "%DOWNSTREAM_PEER_CERT%", proxy.Federated)
				checkClients(chain, proxy.Federated)
			case l.TrafficDirection != corev3.TrafficDirection_OUTBOUND: // no peer has a certificate here
			case !slices.Contains([]string{blockedCluster, passthroughCluster, byNameChain}, chain.Name):
				reportPeers(chain, "%UPSTREAM_PEER_CERT%", true, satisfies(toMeshPeer)) // secure naming binds it
			}
		}
	})
}

// revokedDetails starts Envoy's details of a request or connection that the rule for revoked identities has denied.
const revokedDetails = "rbac_access_denied_matched_policy[" + envoy.RevokedRule

// revokedReply replaces the body of such a denial, which is also the message of a gRPC call. The status stays 403.
var revokedReply = sync.OnceValue(func() *hcmv3.ResponseMapper {
	return &hcmv3.ResponseMapper{
		Filter: satisfies(detailsStart(revokedDetails)),
		Body: &corev3.DataSource{
			Specifier: &corev3.DataSource_InlineString{InlineString: "RBAC: access denied: the client's identity is revoked"},
		},
	}
})

// explainDecisions makes an inbound chain tell a caller that it is revoked, and log what a dry run would close.
func explainDecisions(proxy *Proxy, chain *listenerv3.FilterChain) {
	editChain(chain, func(*tcpproxyv3.TcpProxy) {}, func(m *hcmv3.HttpConnectionManager) {
		m.LocalReplyConfig = cmp.Or(m.LocalReplyConfig, new(hcmv3.LocalReplyConfig))
		m.LocalReplyConfig.Mappers = append(m.LocalReplyConfig.Mappers, revokedReply())
	})
	if !proxy.NoAccessLog {
		addMarker(chain)
	}
}

func requiresCertificate(chain *listenerv3.FilterChain) bool {
	var c tlsv3.DownstreamTlsContext
	return chain.GetTransportSocket().GetTypedConfig().UnmarshalTo(&c) == nil && c.RequireClientCertificate.GetValue()
}

// reportPeers makes a chain report its peers' certificates, given as a format string. bound is passed on to
// closures.List.Judge by the log's name. The filters in only further limit what is reported.
func reportPeers(chain *listenerv3.FilterChain, certificate string, bound bool, only ...*logFilter) {
	config := reportConfig("")
	config.LogName = closer.PeersLog
	if bound {
		config.LogName = closer.BoundPeersLog
	}
	config.CustomTags = []*tracingv3.CustomTag{
		{Tag: closer.LeafTag, Type: &tracingv3.CustomTag_Value{Value: certificate}},
	}
	log := reportLog(&grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: config})
	if len(only) > 0 {
		log.Filter = allFilters(append([]*logFilter{log.Filter}, only...)...)
	}
	reportWhileOpen(chain, log)
}

// checkClients adds checkFilter to a chain for HTTP. The filter comes after the policies, so that they can deny a
// revoked identity with 403. The chain also records for the filter when each connection began.
func checkClients(chain *listenerv3.FilterChain, bound bool) {
	if chain.Filters[len(chain.Filters)-1].Name != "http" {
		return
	}
	beforeRouter := func(filters []*hcmv3.HttpFilter) []*hcmv3.HttpFilter {
		return slices.Insert(filters, len(filters)-1, checkFilter.http(""))
	}
	editChain(chain, func(*tcpproxyv3.TcpProxy) {}, func(m *hcmv3.HttpConnectionManager) {
		m.HttpFilters = beforeRouter(m.HttpFilters)
		for _, upgrade := range m.UpgradeConfigs {
			if len(upgrade.Filters) > 0 {
				upgrade.Filters = beforeRouter(upgrade.Filters)
			}
		}
	})
	began := "%START_TIME(%s)%"
	if bound {
		began += closer.BoundSuffix
	}
	chain.Filters = slices.Insert(withCloser(chain.Filters), 1, networkFilter("began", &tcpstatev3.Config{
		OnNewConnection: []*statev3.FilterStateValue{textState(closer.BeganKey, began)},
	}))
}
