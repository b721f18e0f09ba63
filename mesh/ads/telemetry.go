package ads

import (
	"net/http"
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// A proxy with Proxy.Metrics counts the entries of its access logs by the peer's identity. Envoy keeps the counters
// itself, so they need no agent. A client chooses no label: not even the port, which under capture can be any.
const (
	// maxSeries limits each metric separately, so that no number of requests can hide a denial.
	maxSeries = 2000
	// evictEvery is how often Envoy drops the series that have not changed since the last time.
	evictEvery = time.Hour

	metricsPath  = "/metrics"
	adminCluster = "admin"
	// adminQuery is the only request that reaches the admin interface from outside the pod.
	adminQuery = "/stats/prometheus?filter=^(chancery[.]|server[.]stats_overflow[.]counter$)"
)

// bootstrapMetrics adds what the metrics need in a bootstrap.
func bootstrapMetrics(b *bootstrapv3.Bootstrap, admin *corev3.Address) {
	c := staticCluster(adminCluster, admin)
	c.TypedExtensionProtocolOptions = nil
	// The thread that answers also applies the policies, so scrapes take turns.
	c.CircuitBreakers = &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{{
		MaxConnections: wrapperspb.UInt32(1), MaxPendingRequests: wrapperspb.UInt32(16),
	}}}
	b.StaticResources.Clusters = append(b.StaticResources.Clusters, c)
	b.StatsEviction = &bootstrapv3.Bootstrap_StatsEvictionInterval{StatsEvictionInterval: durationpb.New(evictEvery)}
}

// metricsRoutes returns the routes of the readiness listener that serve the metrics.
func (p *Proxy) metricsRoutes() []*routev3.Route {
	if !p.Metrics {
		return nil
	}
	r := &routev3.Route{Match: &routev3.RouteMatch{
		PathSpecifier: &routev3.RouteMatch_Path{Path: metricsPath},
		// Unlike the path above, the header includes the query, which Envoy would pass on.
		Headers: []*routev3.HeaderMatcher{headerIs(":method", http.MethodGet), headerIs(":path", metricsPath)},
	}}
	r.Action = &routev3.Route_Route{Route: &routev3.RouteAction{
		ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: adminCluster}, PrefixRewrite: adminQuery,
	}}
	return []*routev3.Route{r}
}

// addCounters adds the counters to every listener that carries the application's traffic.
func addCounters(proxy *Proxy, r *resources) {
	if !proxy.Metrics {
		return
	}
	r.editListeners(func(l *listenerv3.Listener) {
		switch l.TrafficDirection {
		case corev3.TrafficDirection_INBOUND:
			inboundCounters().addTo(l)
		case corev3.TrafficDirection_OUTBOUND:
			outboundCounters().addTo(l)
		}
	})
}

// counters are the logs for a listener, and for its HTTP and TCP proxies.
type counters struct{ listener, http, tcp []*accesslogv3.AccessLog }

func (c counters) addTo(l *listenerv3.Listener) {
	l.AccessLog = append(l.AccessLog, c.listener...)
	editProxies(l, func(p *tcpproxyv3.TcpProxy) { p.AccessLog = append(p.AccessLog, c.tcp...) },
		func(m *hcmv3.HttpConnectionManager) { m.AccessLog = append(m.AccessLog, c.http...) })
}

// inboundCounters returns the counters of an inbound listener. They count a connection when it ends, because Envoy
// connects to the application before it has verified the client. The periodic entries show those that stay open.
func inboundCounters() counters {
	const peer = "%DOWNSTREAM_PEER_URI_SAN%"
	// A listener's log also has the certificate of a handshake that failed, in which a client can claim any identity.
	const verified = "%CEL(connection.mtls && connection.peer_certificate_valid && !" + tlsError +
		" ? connection.uri_san_peer_certificate : '')%"
	ended := exceptTypes(whileOpen...)
	denial := func(peer, reason string, filter *logFilter) *accesslogv3.AccessLog {
		return counter("inbound_denials_total", 1, allFilters(ended, filter), "peer", peer, "reason", reason)
	}
	byPolicy := satisfies(detailsStart("rbac_access_denied") + " && !" + detailsStart(revokedDetails) + " || " +
		detailsStart("ext_authz_denied"))
	revoked := anyFilter(hasMetadata(present(true), false, closer.CheckFilter, closer.RevokedKey),
		satisfies(detailsStart(revokedDetails)))
	closedAsRevoked := stateStarts(closer.ReasonKey, closer.RevokedPeer)
	open := counter("inbound_open_seconds_total", uint64(max(reportEvery/time.Second, 1)),
		onlyTypes(tcpPeriodic, httpPeriodic), "peer", peer)
	return counters{
		listener: []*accesslogv3.AccessLog{
			counter("inbound_connections_total", 1, nil, "peer", verified),
			denial(verified, "plaintext", refusedPlaintext()), denial(verified, "certificate", refusedCertificate()),
			denial(verified, "closed", satisfies(`"`+closer.ReasonKey+`" in filter_state && !`+closedAsRevoked)),
			denial(verified, "revoked", satisfies(closedAsRevoked)),
		},
		http: []*accesslogv3.AccessLog{
			counter("inbound_requests_total", 1, ended, "peer", peer, "code", "%RESPONSE_CODE%"),
			denial(peer, "policy", byPolicy), denial(peer, "revoked", revoked),
			denial(peer, "token", satisfies(detailsStart("jwt_authn_access_denied"))), open,
		},
		tcp: []*accesslogv3.AccessLog{denial(peer, "policy", byPolicy), denial(peer, "revoked", revoked), open},
	}
}

// outboundCounters returns the counters of an outbound listener.
func outboundCounters() counters {
	const peer = "%CEL(upstream.uri_san_peer_certificate):512%" // cut, because an outside server may choose it
	return counters{
		http: []*accesslogv3.AccessLog{
			counter("outbound_requests_total", 1, nil, "peer", peer, "code", "%RESPONSE_CODE%"),
		},
		tcp: []*accesslogv3.AccessLog{counter("outbound_connections_total", 1, endedConnections(), "peer", peer)},
	}
}

// counter returns a log that adds to the metric envoy_chancery_NAME. Labels are pairs of a name and a format string.
func counter(name string, add uint64, filter *logFilter, labels ...string) *accesslogv3.AccessLog {
	stat := &statsv3.Config_Stat{Name: name}
	for label := range slices.Chunk(labels, 2) {
		stat.Tags = append(stat.Tags, &statsv3.Config_Tag{Name: label[0], ValueFormat: label[1]})
	}
	return newLog("metrics", filter, &statsv3.Config{
		StatsScope: &typev3.Scope{
			Prefix: "chancery", SharingName: name, MaxCounters: wrapperspb.UInt32(maxSeries), EnableEviction: true,
		},
		Counters: []*statsv3.Config_Counter{{Stat: stat, ValueFixed: wrapperspb.UInt64(add)}},
	})
}
