package ads

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	streamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/wasm/closer"
)

// The fields of access logs. `policy simulate` replays each line that has Istio's field names, so only the lines of
// inbound requests and connections that have finished, or that a dry run would close, use them.
var (
	inboundFields = map[string]string{
		"method":                            "%REQ(:METHOD)%",
		"path":                              "%PATH(NQ:PATH)%", // a query can hold secrets
		"authority":                         "%REQ(:AUTHORITY)%",
		"response_code":                     "%RESPONSE_CODE%",
		"response_code_details":             "%RESPONSE_CODE_DETAILS%",
		"response_flags":                    "%RESPONSE_FLAGS%",
		"connection_termination_details":    "%CONNECTION_TERMINATION_DETAILS%",
		"downstream_peer_uri_san":           "%DOWNSTREAM_PEER_URI_SAN%",
		"downstream_local_uri_san":          "%DOWNSTREAM_LOCAL_URI_SAN%",
		"downstream_remote_address":         "%DOWNSTREAM_REMOTE_ADDRESS%",
		"downstream_direct_remote_address":  "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%",
		"downstream_local_address":          "%DOWNSTREAM_LOCAL_ADDRESS%",
		"requested_server_name":             "%REQUESTED_SERVER_NAME%",
		"upstream_host":                     "%UPSTREAM_HOST%",
		"upstream_transport_failure_reason": "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
		"closed_by_policy":                  "%FILTER_STATE(" + closer.ReasonKey + ":PLAIN)%",
	}
	// openFields are for inbound connections that are still open, or that were refused.
	openFields = map[string]string{
		"event":  "open",
		"client": "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS%",
		"server": "%DOWNSTREAM_LOCAL_ADDRESS%",
	}
	outboundFields = map[string]string{
		"direction":        "outbound",
		"destination":      "%UPSTREAM_CLUSTER%",
		"dialed":           "%DOWNSTREAM_LOCAL_ADDRESS%",
		"server":           "%UPSTREAM_HOST%",
		"client_principal": "%UPSTREAM_LOCAL_URI_SAN%",
		"server_principal": "%UPSTREAM_PEER_URI_SAN%",
		"status":           "%RESPONSE_CODE%",
		"flags":            "%RESPONSE_FLAGS%",
		"details":          "%RESPONSE_CODE_DETAILS%",
		"termination":      "%CONNECTION_TERMINATION_DETAILS%",
		"failure":          "%UPSTREAM_TRANSPORT_FAILURE_REASON%",
	}

	// whileOpen are the kinds of entries for connections and requests that have not ended.
	whileOpen = []datav3.AccessLogType{connected, tcpPeriodic, httpPeriodic}
)

const (
	connected    = datav3.AccessLogType_TcpUpstreamConnected
	tcpPeriodic  = datav3.AccessLogType_TcpPeriodic
	httpPeriodic = datav3.AccessLogType_DownstreamPeriodic

	// egressLogChain names the chains of Kuma's egress. Their calls leave the mesh, so each one is logged.
	egressLogChain = "mtls-egress"

	// logOpenPercent is the share of an open plaintext connection's periodic entries that are logged. Envoy has one
	// interval for all logs, which is reportEvery, and cannot count entries.
	logOpenPercent = 20
)

// Conditions on a closed connection, in CEL.
const (
	onMTLSChain = `has(xds.filter_chain_name) && xds.filter_chain_name.startsWith("mtls-")`
	// failureHas takes a quoted text in parentheses. Envoy lacks the attribute if there was no failure.
	failureHas = `has(connection.transport_failure_reason) && connection.transport_failure_reason.contains`
	tlsError   = `(` + failureHas + `("SSL routines"))`
	// applicationTLS holds for a client that names a host, unlike a mesh proxy.
	applicationTLS = `(connection.requested_server_name != "" && ` +
		`!connection.requested_server_name.startsWith("outbound_."))`
	// certificateRejected holds if the proxy rejected the client's certificate, or a mesh client the proxy's.
	certificateRejected = `(` + failureHas + `("CERTIFICATE_VERIFY_FAILED") || ` +
		`!connection.mtls && !` + applicationTLS + ` && ` + failureHas + `("_ALERT_"))`
)

// accessLog returns a log of JSON lines on standard output.
func accessLog(filter *logFilter, fields ...map[string]string) *accesslogv3.AccessLog {
	format := textStruct("start_time", "%START_TIME%")
	for _, some := range fields {
		for name, value := range some {
			format.Fields[name] = structpb.NewStringValue(value)
		}
	}
	return newLog("stdout", filter, &streamv3.StdoutAccessLog{AccessLogFormat: &streamv3.StdoutAccessLog_LogFormat{
		LogFormat: &corev3.SubstitutionFormatString{
			Format: &corev3.SubstitutionFormatString_JsonFormat{JsonFormat: format},
		},
	}})
}

func newLog(name string, filter *logFilter, config proto.Message) *accesslogv3.AccessLog {
	return &accesslogv3.AccessLog{
		Name: name, Filter: filter, ConfigType: &accesslogv3.AccessLog_TypedConfig{TypedConfig: pack(config)},
	}
}

// inboundLogger builds the access logs of one proxy's inbound listeners.
type inboundLogger struct {
	proxy               *Proxy
	namespace, workload string
}

func newInboundLogger(in *proxyInputs) *inboundLogger {
	return &inboundLogger{proxy: in.proxy, namespace: in.client.Namespace, workload: in.name}
}

// fields returns the fields that name the workload and the chain in each inbound line. A waypoint takes the caller's
// identity and address from the filter state, because its own peer is ztunnel.
func (l *inboundLogger) fields(chain string) map[string]string {
	fields := map[string]string{"direction": "inbound", "namespace": l.namespace, "workload": l.workload, "chain": chain}
	if l.proxy.Waypoint {
		fields["downstream_peer_uri_san"] = stateText(envoy.WaypointPeerKey)
		fields["downstream_direct_remote_address"] = stateText(envoy.WaypointSourceKey)
	}
	return fields
}

// chainLogs returns the logs of an inbound chain. Plaintext TCP connections and HTTP requests are also logged while
// they are open: a connection pool, a gRPC stream or a WebSocket may never end, and must be found before STRICT is
// switched on.
func (l *inboundLogger) chainLogs(chain string, http bool, more ...map[string]string) []*accesslogv3.AccessLog {
	if l.proxy.NoAccessLog {
		return nil
	}
	ended := exceptTypes(whileOpen...)
	plain := chain == plainTCPChain || chain == plainHTTPChain || chain == httpsChain
	if l.proxy.logLevel() == logExceptions && !plain && chain != egressLogChain {
		ended = allFilters(ended, inboundExceptions(http))
	}
	fields := append([]map[string]string{inboundFields, l.fields(chain)}, more...)
	logs := []*accesslogv3.AccessLog{accessLog(ended, fields...), markedLog(fields)}
	if plain {
		filter := anyFilter(onlyTypes(connected),
			allFilters(onlyTypes(tcpPeriodic, httpPeriodic), sample("chancery.log_open", logOpenPercent)))
		logs = append(logs, accessLog(filter, l.fields(chain), openFields))
	}
	return logs
}

// refusalLogs returns the logs of an inbound listener, for connections that end before a filter sees any data.
func (l *inboundLogger) refusalLogs() []*accesslogv3.AccessLog {
	if l.proxy.NoAccessLog {
		return nil
	}
	log := func(event, reason string, filter *logFilter) *accesslogv3.AccessLog {
		return accessLog(filter, l.fields("%FILTER_CHAIN_NAME%"), openFields, map[string]string{
			"event": event, "reason": reason, "failure": "%DOWNSTREAM_TRANSPORT_FAILURE_REASON%",
		})
	}
	return []*accesslogv3.AccessLog{
		log(EventRefused, "the port is STRICT, and the client did not use mesh mTLS", refusedPlaintext()),
		log(EventHandshakeFailed, "one side rejected the other's certificate", refusedCertificate()),
	}
}

// refusedPlaintext selects the connections that STRICT refused. A client that waits for the server to speak first
// causes no TLS error. Its connection outlasts detectFor, unlike that of a proxy that gives up during the handshake.
func refusedPlaintext() *logFilter {
	return allFilters(satisfies(onMTLSChain+" && !connection.mtls && !"+certificateRejected),
		anyFilter(lasted(detectFor), satisfies(tlsError)))
}

// refusedCertificate selects the mTLS handshakes in which one side rejected the other's certificate.
func refusedCertificate() *logFilter { return satisfies(onMTLSChain + " && " + certificateRejected) }

// requestLogs returns the logs of an inbound HTTP chain. The field request_principal is that of the verified JWT as
// policies match it, ISSUER/SUBJECT, or "" without one. Each request goes to one of two logs, because a condition in
// the format needs CEL, which costs as much as the rest of the line.
func (l *inboundLogger) requestLogs(chain string) []*accesslogv3.AccessLog {
	decisions := envoy.DecisionFields(true)
	decisions["revoked"] = "%DYNAMIC_METADATA(" + closer.CheckFilter + ":" + closer.RevokedKey + ")%"
	logs := l.chainLogs(chain, true, decisions, map[string]string{"request_principal": ""})
	if len(logs) == 0 {
		return nil
	}
	ended := logs[0].Filter
	logs[0].Filter = allFilters(ended, anyFilter(hasClaim("sub", false), hasClaim("iss", false)))
	claim := func(name string) string {
		return "%DYNAMIC_METADATA(" + envoy.TokenMetadata + ":payload:" + name + ")%"
	}
	return append(logs, accessLog(allFilters(hasClaim("sub", true), hasClaim("iss", true), ended),
		inboundFields, l.fields(chain), decisions,
		map[string]string{"request_principal": claim("iss") + "/" + claim("sub")}))
}
