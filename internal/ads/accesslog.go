package ads

import (
	"maps"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// The fields of access logs. `policy simulate` replays each line that has Istio's field names, so only the lines of
// finished inbound requests and connections use them.
var (
	inboundFields = map[string]string{
		"method":                           "%REQ(:METHOD)%",
		"path":                             "%PATH(NQ:PATH)%", // a query can hold secrets
		"authority":                        "%REQ(:AUTHORITY)%",
		"response_code":                    "%RESPONSE_CODE%",
		"response_code_details":            "%RESPONSE_CODE_DETAILS%",
		"response_flags":                   "%RESPONSE_FLAGS%",
		"connection_termination_details":   "%CONNECTION_TERMINATION_DETAILS%",
		"downstream_peer_uri_san":          "%DOWNSTREAM_PEER_URI_SAN%",
		"downstream_local_uri_san":         "%DOWNSTREAM_LOCAL_URI_SAN%",
		"downstream_remote_address":        "%DOWNSTREAM_REMOTE_ADDRESS%",
		"downstream_direct_remote_address": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%",
		"downstream_local_address":         "%DOWNSTREAM_LOCAL_ADDRESS%",
		"requested_server_name":            "%REQUESTED_SERVER_NAME%",
		"upstream_host":                    "%UPSTREAM_HOST%",
	}
	openFields = map[string]string{
		"event":  "open",
		"client": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%",
		"server": "%DOWNSTREAM_LOCAL_ADDRESS%",
	}
	outboundLog = []*accesslogv3.AccessLog{accessLog(nil, map[string]string{
		"direction":        "outbound",
		"destination":      "%UPSTREAM_CLUSTER_RAW%",
		"dialed":           "%DOWNSTREAM_LOCAL_ADDRESS%",
		"server":           "%UPSTREAM_HOST%",
		"client_principal": "%UPSTREAM_LOCAL_URI_SAN%",
		"server_principal": "%UPSTREAM_PEER_URI_SAN%",
		"status":           "%RESPONSE_CODE%",
		"flags":            "%RESPONSE_FLAGS%",
		"failure":          "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
	})}

	whileOpen = []datav3.AccessLogType{datav3.AccessLogType_TcpUpstreamConnected, datav3.AccessLogType_TcpPeriodic}
)

// accessLog returns a log of JSON lines on standard output.
func accessLog(filter *accesslogv3.LogTypeFilter, fields ...map[string]string) *accesslogv3.AccessLog {
	all := map[string]string{"start_time": "%START_TIME%"}
	for _, f := range fields {
		maps.Copy(all, f)
	}
	format := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for name, value := range all {
		format.Fields[name] = structpb.NewStringValue(value)
	}
	log := &accesslogv3.AccessLog{Name: "stdout", ConfigType: &accesslogv3.AccessLog_TypedConfig{
		TypedConfig: pack(&streamv3.StdoutAccessLog{AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{
			LogFormat: &corev3.SubstitutionFormatString{
				Format: &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: format},
			},
		}}),
	}}
	if filter != nil {
		log.Filter = &accesslogv3.AccessLogFilter{
			FilterSpecifier: &accesslogv3.AccessLogFilter_LogTypeFilter{LogTypeFilter: filter},
		}
	}
	return log
}

// inboundLogs returns the logs of an inbound chain. Plaintext TCP connections are also logged while they are open: a
// connection pool may never close one, and must be found before STRICT is switched on.
func inboundLogs(namespace, workload, chain string) []*accesslogv3.AccessLog {
	common := map[string]string{"direction": "inbound", "namespace": namespace, "workload": workload, "chain": chain}
	logs := []*accesslogv3.AccessLog{
		accessLog(&accesslogv3.LogTypeFilter{Types: whileOpen, Exclude: true}, common, inboundFields),
	}
	if chain == plainTCPChain {
		logs = append(logs, accessLog(&accesslogv3.LogTypeFilter{Types: whileOpen}, common, openFields))
	}
	return logs
}
