package ads

import (
	"slices"
	"strings"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// reportEvery is how often a proxy reports each open inbound TCP connection and HTTP request to the agent, which closes
// those that the policies now deny; see mesh/ecds. One report can be lost, and the next is still within 30 s of a
// change. Tests shorten it.
var reportEvery = 10 * time.Second

// reportBuffer is the size of the unsent reports above which Envoy drops those of requests. Clients choose the time and
// much of the size of their reports, so with Envoy's 16 KiB they could have a certain one dropped every time.
const reportBuffer = 1 << 30

// reportConnections returns the log that reports a chain's open TCP connections to the agent.
func reportConnections(scope string) *accesslogv3.AccessLog {
	return reportLog(&grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: policyReports(scope)})
}

// reportRequests returns the log that reports a chain's open HTTP requests to the agent.
func reportRequests(scope string) *accesslogv3.AccessLog {
	return reportLog(&grpclogv3.HttpGrpcAccessLogConfig{
		CommonConfig:                  policyReports(scope),
		AdditionalRequestHeadersToLog: []string{":method"}, // the built-in field has only the standard ones
	})
}

// policyReports returns the settings of the reports that the agent checks against the policies and their dry runs.
func policyReports(scope string) *grpclogv3.CommonGrpcAccessLogConfig {
	config := reportConfig(scope)
	config.FilterStateObjectsToLog = append(config.FilterStateObjectsToLog, closer.MarkHandleKey, closer.MarkKey)
	return config
}

func reportLog(config proto.Message) *accesslogv3.AccessLog {
	return newLog("agent", onlyTypes(tcpPeriodic, httpPeriodic), config)
}

// reportConfig returns the settings that all reports share. scope is the suffix of the chain's ECDS names. It becomes
// part of the log's name, so that the agent knows which policies apply.
func reportConfig(scope string) *grpclogv3.CommonGrpcAccessLogConfig {
	state := []string{closer.HandleKey}
	if strings.HasPrefix(scope, waypointScope) {
		state = append(state, envoy.WaypointPeerKey, envoy.WaypointSourceKey)
	}
	return &grpclogv3.CommonGrpcAccessLogConfig{
		LogName: closer.Filter + scope, TransportApiVersion: corev3.ApiVersion_V3,
		GrpcService: &corev3.GrpcService{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
			EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: envoy.DefaultAgentCluster},
		}},
		BufferFlushInterval: durationpb.New(reportEvery / 10), FilterStateObjectsToLog: state,
		BufferSizeBytes: wrapperspb.UInt32(reportBuffer),
	}
}

// reportWhileOpen adds a periodic log to a chain, and the filter that closes what it reports. Envoy has one flush
// interval for all logs of a filter. So where this sets the first one, it keeps the new entries out of the other logs.
func reportWhileOpen(chain *listenerv3.FilterChain, log *accesslogv3.AccessLog) {
	chain.Filters = withCloser(chain.Filters)
	every := durationpb.New(reportEvery)
	addToTCP := func(p *tcpproxyv3.TcpProxy) {
		switch options := p.AccessLogOptions; {
		case options == nil:
			p.AccessLog = onlyIf(p.AccessLog, exceptTypes(whileOpen...))
			p.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{AccessLogFlushInterval: every}
		case options.AccessLogFlushInterval.AsDuration() > reportEvery: // as after reportOutboundConnections
			options.AccessLogFlushInterval = every
		}
		p.AccessLog = append(p.AccessLog, log) // last, so that onlyIf does not filter it
	}
	addToHTTP := func(m *hcmv3.HttpConnectionManager) {
		if m.AccessLogOptions == nil { // otherwise the interval is reportEvery already
			m.AccessLog = onlyIf(m.AccessLog, exceptTypes(whileOpen...))
			m.AccessLogOptions = &hcmv3.HttpConnectionManager_HcmAccessLogOptions{AccessLogFlushInterval: every}
		}
		m.AccessLog = append(m.AccessLog, log)
	}
	editChain(chain, addToTCP, addToHTTP)
}

// withCloser returns a chain's filters with closeFilter first.
func withCloser(filters []*listenerv3.Filter) []*listenerv3.Filter {
	if filters[0].Name == closer.Filter {
		return filters
	}
	return slices.Insert(filters, 0, closeFilter.network(""))
}
