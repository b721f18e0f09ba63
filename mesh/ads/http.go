package ads

import (
	"slices"
	"sync"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	rulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	httpwasmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/wasm/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpwasmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/wasm/v3"
	earlyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	casev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/header_formatters/preserve_case/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/httpguard"
)

// This file makes Envoy pass HTTP as it was sent. doc.go lists the changes that Envoy still makes.

const (
	// applicationIdle is less than the keep-alive timeout of common servers, so that the proxy closes an idle
	// connection first.
	applicationIdle = 1800 * time.Millisecond

	// Envoy refuses upgrades that it has no name for. So each one is renamed to anyUpgrade before Envoy decides, and
	// gets its name back from upgradeHeader before any policy sees it.
	anyUpgrade, upgradeHeader = "chancery", "x-chancery-upgrade"
)

// httpProxy returns a connection manager that sends every request to a cluster, without Envoy's default timeouts and
// with as few changes as Envoy permits. Stats is "outbound" if its clients are the pod's application.
func httpProxy(
	stats, cluster string, logs []*accesslogv3.AccessLog, filters ...*hcmv3.HttpFilter,
) *hcmv3.HttpConnectionManager {
	m := &hcmv3.HttpConnectionManager{
		StatPrefix: stats, AccessLog: logs, RouteSpecifier: routesTo(cluster, stats == "inbound"),
		StreamIdleTimeout: noTimeout, GenerateRequestId: wrapperspb.Bool(false), Proxy_100Continue: true,
		// The delay would also cut off the last response of a connection if its client stops reading for that long.
		DelayedCloseTimeout:        noTimeout,
		ServerHeaderTransformation: hcmv3.HttpConnectionManager_PASS_THROUGH,
		UpgradeConfigs: []*hcmv3.HttpConnectionManager_UpgradeConfig{
			{UpgradeType: anyUpgrade}, {UpgradeType: "CONNECT"},
		},
		EarlyHeaderMutationExtensions: renameUpgrade(),
		MaxRequestHeadersKb:           wrapperspb.UInt32(maxHeadersKiB),
		CommonHttpProtocolOptions:     &corev3.HttpProtocolOptions{MaxHeadersCount: wrapperspb.UInt32(maxHeaders)},
		HttpProtocolOptions: &corev3.Http1ProtocolOptions{
			AcceptHttp_10: true, DefaultHostForHttp_10: "localhost", IgnoreHttp_11Upgrade: upgradesToHTTP,
			EnableTrailers: true, HeaderKeyFormat: keepCase(),
		},
		LocalReplyConfig: inboundResets(),
	}
	guard := inboundGuard()
	if stats == "outbound" {
		guard = outboundGuard()
		m.LocalReplyConfig = outboundResets()
		trustClients(m, localWindow)
		// Draining can shorten an idle timeout only if there is one. These clients get none, and keep idle connections.
		m.CommonHttpProtocolOptions.IdleTimeout = noTimeout
	}
	m.HttpFilters = slices.Concat([]*hcmv3.HttpFilter{restoreUpgrade()}, filters, []*hcmv3.HttpFilter{guard, router()})
	return m
}

// guardOnlyUpgrades takes restoreUpgrade and the guard, a WebAssembly filter, off the path of ordinary requests. Envoy
// uses the filters of an upgrade config for every CONNECT and every request that keeps its Upgrade header. It is only
// for inbound mTLS, where the client's proxy turns a marked response into a reset.
func guardOnlyUpgrades(m *hcmv3.HttpConnectionManager) {
	for _, upgrade := range m.UpgradeConfigs {
		upgrade.Filters = m.HttpFilters
	}
	m.HttpFilters = slices.DeleteFunc(slices.Clone(m.HttpFilters), func(f *hcmv3.HttpFilter) bool {
		return f == restoreUpgrade() || f == inboundGuard()
	})
	// Envoy removes an Upgrade header that Connection does not list, but only after renameUpgrade has copied it.
	m.GetRouteConfig().RequestHeadersToRemove = []string{upgradeHeader}
}

// routesTo returns the routes to a cluster, which is the pod's own application or has endpoints to choose from.
func routesTo(cluster string, application bool) *hcmv3.HttpConnectionManager_RouteConfig {
	route := func(match *routev3.RouteMatch, retry *routev3.RetryPolicy) *routev3.Route {
		action := &routev3.RouteAction{
			ClusterSpecifier: &routev3.RouteAction_Cluster{Cluster: cluster}, Timeout: noTimeout, RetryPolicy: retry,
		}
		return &routev3.Route{
			Match: match, Action: &routev3.Route_Route{Route: action}, RequestBodyBufferLimit: wrapperspb.UInt64(retryBytes),
		}
	}
	paths := &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}}
	connect := &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_ConnectMatcher_{
		ConnectMatcher: &routev3.RouteMatch_ConnectMatcher{},
	}}
	if !application {
		return routes(route(paths, retryUnsent()), route(connect, retryUnsent()))
	}
	grpc := route(proto.CloneOf(paths), retryRefused)
	grpc.Match.Grpc = new(routev3.RouteMatch_GrpcRouteMatchOptions)
	grpc.RequestBodyBufferLimit = wrapperspb.UInt64(refusedBytes)
	return routes(grpc, route(paths, retrySafe), route(connect, retrySafe))
}

// upstreamHTTP returns the options of a cluster that forwards each request in the version that the client used.
func upstreamHTTP(http2 *corev3.Http2ProtocolOptions, idle *durationpb.Duration) map[string]*anypb.Any {
	return httpOptions(&upstreamv3.HttpProtocolOptions{
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			IdleTimeout: idle, MaxHeadersCount: wrapperspb.UInt32(maxHeaders),
			MaxResponseHeadersKb: wrapperspb.UInt32(maxHeadersKiB),
		},
		UpstreamProtocolOptions: &upstreamv3.HttpProtocolOptions_UseDownstreamProtocolConfig{
			UseDownstreamProtocolConfig: &upstreamv3.HttpProtocolOptions_UseDownstreamHttpConfig{
				HttpProtocolOptions:  &corev3.Http1ProtocolOptions{EnableTrailers: true, HeaderKeyFormat: keepCase()},
				Http2ProtocolOptions: http2,
			},
		},
	})
}

// toApplication adapts a cluster that leads to the pod's own application.
func toApplication(c *clusterv3.Cluster) *clusterv3.Cluster {
	c.TypedExtensionProtocolOptions = upstreamHTTP(
		pooledHTTP2(localWindow, pooledStreams), durationpb.New(applicationIdle))
	c.ConnectTimeout = durationpb.New(applicationConnect)
	c.UpstreamBindConfig = &corev3.BindConfig{SocketOptions: slices.Clip(applicationOptions())}
	return c
}

// keepCase preserves the case of HTTP/1 header names, and the reason phrase.
var keepCase = sync.OnceValue(func() *corev3.Http1ProtocolOptions_HeaderKeyFormat {
	return &corev3.Http1ProtocolOptions_HeaderKeyFormat{
		HeaderFormat: &corev3.Http1ProtocolOptions_HeaderKeyFormat_StatefulFormatter{
			StatefulFormatter: extension("case", &casev3.PreserveCaseFormatterConfig{ForwardReasonPhrase: true}),
		},
	}
})

// retrySafe repeats a request without side effects once, if its connection failed before any response. Clients do
// that on connections that they reuse, but cannot know that the proxy reused one.
var retrySafe = &routev3.RetryPolicy{
	RetryOn: "reset", NumRetries: wrapperspb.UInt32(1),
	RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: durationpb.New(time.Millisecond)},
	RetriableRequestHeaders: []*routev3.HeaderMatcher{
		headerIs(":method", "GET"), headerIs(":method", "HEAD"), headerIs(":method", "OPTIONS"),
	},
}

// retryRefused repeats a gRPC call that the application has refused unread, because it allows fewer than pooledStreams.
// A gRPC client would have waited for that limit.
var retryRefused = &routev3.RetryPolicy{
	RetryOn: "refused-stream", NumRetries: wrapperspb.UInt32(refusedRetries), RetryBackOff: retrySafe.RetryBackOff,
}

// noRetries returns the limits of a cluster that leads to the egress, which denies a request by closing its connection,
// and repeats requests itself.
func noRetries() *clusterv3.CircuitBreakers {
	limits := proto.CloneOf(noLimits)
	limits.Thresholds[0].MaxRetries = wrapperspb.UInt32(0)
	return limits
}

// upgradesToHTTP are removed from a request, which the application then answers as usual. Policies could not check the
// requests that follow them.
var upgradesToHTTP = collect.Map([]string{"TLS", "h2", "HTTP/"}, func(prefix string) *matcherv3.StringMatcher {
	return &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}, IgnoreCase: true}
})

var (
	renameUpgrade = sync.OnceValue(func() []*corev3.TypedExtensionConfig {
		return []*corev3.TypedExtensionConfig{earlyMutation("upgrade",
			removeHeader(upgradeHeader),
			setHeader(upgradeHeader, "%REQ(upgrade)%", corev3.HeaderValueOption_ADD_IF_ABSENT),
			// Envoy would drop a chunked body, so such an upgrade gets a name that it refuses.
			setHeader("upgrade", anyUpgrade+"%REQ(transfer-encoding)%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS),
		)}
	})
	restoreUpgrade = sync.OnceValue(func() *hcmv3.HttpFilter {
		return httpFilter("upgrade", &mutationv3.HeaderMutation{Mutations: &mutationv3.Mutations{
			RequestMutations: []*rulesv3.HeaderMutation{
				setHeader("upgrade", "%REQ("+upgradeHeader+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS),
				removeHeader(upgradeHeader),
			},
		}})
	})
)

// earlyMutation changes the headers of a request before any filter sees them.
func earlyMutation(name string, mutations ...*rulesv3.HeaderMutation) *corev3.TypedExtensionConfig {
	return extension(name, &earlyv3.HeaderMutation{Mutations: mutations})
}

func setHeader(name, value string, action corev3.HeaderValueOption_HeaderAppendAction) *rulesv3.HeaderMutation {
	return &rulesv3.HeaderMutation{Action: &rulesv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
		Header: &corev3.HeaderValue{Key: name, Value: value}, AppendAction: action,
	}}}
}

func removeHeader(name string) *rulesv3.HeaderMutation {
	return &rulesv3.HeaderMutation{Action: &rulesv3.HeaderMutation_Remove{Remove: name}}
}

var (
	inboundGuard  = sync.OnceValue(func() *hcmv3.HttpFilter { return streamGuard("") })
	outboundGuard = sync.OnceValue(func() *hcmv3.HttpFilter { return streamGuard(httpguard.Outbound) })
)

// streamGuard returns the HTTP filter of httpGuard's WebAssembly module. It keeps httpGuard's virtual machine, so that
// Envoy loads the module only once. root is the plugin's root ID, which tells the module the direction.
func streamGuard(root string) *hcmv3.HttpFilter {
	network := new(tcpwasmv3.Wasm)
	if httpGuard().GetTypedConfig().UnmarshalTo(network) != nil {
		return &hcmv3.HttpFilter{Name: "guard"} // Envoy rejects the listener
	}
	network.Config.Name = "chancery.stream_guard"
	network.Config.RootId = root
	return httpFilter("guard", &httpwasmv3.Wasm{Config: network.Config})
}

// When an application refuses or closes a connection, its client gets a reset instead of Envoy's 503, and so reacts as
// it would without the proxy. Failures of the mesh itself stay 503. A client's proxy could not tell the two apart from
// a closed connection, so the server's proxy sends it the marked response.
var (
	inboundResets = sync.OnceValue(func() *hcmv3.LocalReplyConfig {
		unsent := markReset("connection.mtls", httpguard.Relay, "UF")
		// Envoy's flags and CEL attributes describe only the last attempt, but this counter covers all.
		unsent.HeadersToAdd = append(unsent.HeadersToAdd, &corev3.HeaderValueOption{
			Header: &corev3.HeaderValue{Key: envoy.UnsentHeader, Value: "%UPSTREAM_WIRE_BYTES_SENT%"},
		})
		return &hcmv3.LocalReplyConfig{Mappers: []*hcmv3.ResponseMapper{
			unsent, markReset("connection.mtls", httpguard.Relay, "UC", "UR"),
			markReset("true", "now", "UF", "UC", "UR"),
		}}
	})
	outboundResets = sync.OnceValue(func() *hcmv3.LocalReplyConfig {
		return &hcmv3.LocalReplyConfig{Mappers: []*hcmv3.ResponseMapper{
			markReset("!has(upstream.uri_san_peer_certificate)", "now", "UF", "UC", "UR"),
		}}
	})
)

// markReset returns a mapper that sets httpguard.ResetHeader to a value on Envoy's own error responses. It applies if
// the response has one of the flags and the CEL condition holds, but never after a TLS failure. The flags are UF for a
// failed connection attempt, UC for a closed connection and UR for a reset stream.
func markReset(condition, value string, flags ...string) *hcmv3.ResponseMapper {
	applies := satisfies(condition + " && !upstream.transport_failure_reason.contains('TLS')")
	return &hcmv3.ResponseMapper{
		Filter: allFilters(flagged(flags...), applies),
		HeadersToAdd: []*corev3.HeaderValueOption{
			{Header: &corev3.HeaderValue{Key: httpguard.ResetHeader, Value: value}},
		},
	}
}
