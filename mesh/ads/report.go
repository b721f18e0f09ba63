package ads

import (
	"strings"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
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

func reportConnections(scope string) *accesslogv3.AccessLog {
	return reportLog(&grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: reportConfig(scope)})
}

func reportRequests(scope string) *accesslogv3.AccessLog {
	return reportLog(&grpclogv3.HttpGrpcAccessLogConfig{
		CommonConfig:                  reportConfig(scope),
		AdditionalRequestHeadersToLog: []string{":method"}, // the built-in field has only the standard ones
	})
}

func reportLog(config proto.Message) *accesslogv3.AccessLog {
	return newLog("agent", onlyTypes(tcpPeriodic, httpPeriodic), config)
}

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
