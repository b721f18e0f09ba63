package ads

import (
	"sync"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"

	"github.com/chancery-project/chancery/internal/proxytls"
)

// A proxy reports its mutual TLS handshakes to the agent, which pauses a rotation when a peer that worked begins to
// fail; see package proxytls. Only new connections are reported, so a request on a kept one costs only the filter.

const (
	// newUpstream holds for a request or connection that has waited for a handshake with an authenticated server.
	newUpstream = `has(upstream.uri_san_peer_certificate) && ` +
		`(!has(upstream.cx_pool_ready_duration) || upstream.cx_pool_ready_duration > duration("300us"))`
	upstreamFailed = `has(upstream.transport_failure_reason) && upstream.transport_failure_reason != ""`
)

var outboundHandshakes = sync.OnceValue(func() *accesslogv3.AccessLog {
	return handshakeLog("outbound", satisfies("("+upstreamFailed+") || ("+newUpstream+")"))
})

// inboundHandshakes is for a listener, which logs each connection when it closes.
var inboundHandshakes = sync.OnceValue(func() *accesslogv3.AccessLog {
	return handshakeLog("inbound", satisfies(onMTLSChain+" && (connection.mtls || "+certificateRejected+")"))
})

// handshakeLog reports in the form of TCP entries, also for HTTP, because they have no request headers.
func handshakeLog(direction string, filter *logFilter) *accesslogv3.AccessLog {
	config := reportConfig("")
	config.LogName, config.FilterStateObjectsToLog, config.BufferSizeBytes = proxytls.LogName+"/"+direction, nil, nil
	log := reportLog(&grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: config})
	log.Name, log.Filter = "handshakes", filter
	return log
}
