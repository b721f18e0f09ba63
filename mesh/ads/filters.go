package ads

import (
	"slices"
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	inspecthttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/http_inspector/v3"
	originalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/original_dst/v3"
	inspecttlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/hop"
)

// detectFor is how long a listener waits for a client's first bytes, before it assumes that the server speaks first.
// Security does not depend on it; see httpGuard.
const detectFor = hop.Delay

var (
	originalDestination = sync.OnceValue(func() *listenerv3.ListenerFilter {
		return listenerFilter("envoy.filters.listener.original_dst", &originalv3.OriginalDst{})
	})
	tlsInspector = sync.OnceValue(func() *listenerv3.ListenerFilter {
		return listenerFilter("envoy.filters.listener.tls_inspector", &inspecttlsv3.TlsInspector{})
	})
	httpInspector = sync.OnceValue(func() *listenerv3.ListenerFilter {
		return listenerFilter("envoy.filters.listener.http_inspector", &inspecthttpv3.HttpInspector{})
	})

	router = sync.OnceValue(func() *hcmv3.HttpFilter {
		return httpFilter("router", &routerv3.Router{SuppressEnvoyHeaders: true})
	})

	// plainHTTP are the protocols that the HTTP inspector reports.
	plainHTTP = []string{"http/1.0", "http/1.1", "h2c"}
)

// httpGuard closes a TCP connection that turns out to carry HTTP.
var httpGuard = sync.OnceValue(func() *listenerv3.Filter {
	filter, _ := envoy.HTTPGuard() // on failure it has no config, and Envoy rejects the listener
	return filter
})

// withGuard returns the filters of a TCP chain, with httpGuard before the TCP proxy.
func withGuard(filters []*listenerv3.Filter) []*listenerv3.Filter {
	return slices.Insert(slices.Clone(filters), len(filters)-1, httpGuard())
}

func listenerFilter(name string, m proto.Message) *listenerv3.ListenerFilter {
	return &listenerv3.ListenerFilter{
		Name: name, ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: pack(m)},
	}
}

type predicate = listenerv3.ListenerFilterChainMatchPredicate

// onPorts returns the condition of a listener filter that one of some ports was dialed, or nil without ports.
func onPorts(ports []uint16) *predicate {
	if len(ports) == 0 {
		return nil
	}
	listed := new(listenerv3.ListenerFilterChainMatchPredicate_MatchSet)
	for _, port := range slices.Concat(ports, ports[:1]) { // a set needs two rules
		listed.Rules = append(listed.Rules, &predicate{
			Rule: &listenerv3.ListenerFilterChainMatchPredicate_DestinationPortRange{
				DestinationPortRange: &typev3.Int32Range{Start: int32(port), End: int32(port) + 1},
			},
		})
	}
	return &predicate{Rule: &listenerv3.ListenerFilterChainMatchPredicate_OrMatch{OrMatch: listed}}
}

func networkFilter(name string, m proto.Message) *listenerv3.Filter {
	return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: pack(m)}}
}

func httpFilter(name string, m proto.Message) *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: pack(m)}}
}

// detect adds inspectors to a listener. A connection whose client stays silent for detectFor continues without their
// results.
func detect(l *listenerv3.Listener, inspectors ...*listenerv3.ListenerFilter) {
	l.ListenerFilters = append(l.ListenerFilters, inspectors...)
	l.ListenerFiltersTimeout = durationpb.New(detectFor)
	l.ContinueOnListenerFiltersTimeout = true
}

// routes returns a route configuration that applies the same routes to every host.
func routes(r ...*routev3.Route) *hcmv3.HttpConnectionManager_RouteConfig {
	return &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
		// A listener must exist even if its cluster was rejected, or its traffic would pass through.
		ValidateClusters: wrapperspb.Bool(false),
		VirtualHosts:     []*routev3.VirtualHost{{Name: "all", Domains: []string{"*"}, Routes: r}},
	}}
}

// tcpProxy returns a TCP proxy without an idle timeout. It repeats failed connection attempts, unless stats is
// "inbound", which means that the cluster leads to the pod's own application.
func tcpProxy(stats, cluster string, logs []*accesslogv3.AccessLog) *tcpproxyv3.TcpProxy {
	p := &tcpproxyv3.TcpProxy{
		StatPrefix: stats, ClusterSpecifier: &tcpproxyv3.TcpProxy_Cluster{Cluster: cluster}, AccessLog: logs,
		IdleTimeout: noTimeout,
	}
	if stats != "inbound" {
		p.MaxConnectAttempts = wrapperspb.UInt32(maxTCPAttempts)
		p.BackoffOptions = connectBackoff
	}
	return p
}
