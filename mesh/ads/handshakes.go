package ads

import (
	"sync"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	grpclogv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/grpc/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	metadatav3 "github.com/envoyproxy/go-control-plane/envoy/type/metadata/v3"
	tracingv3 "github.com/envoyproxy/go-control-plane/envoy/type/tracing/v3"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/mesh/handshakes"
)

// A proxy reports its mutual TLS handshakes to the agent, which pauses a rotation when a peer that worked begins to
// fail; see package mesh/handshakes. Envoy has no log of upstream connections, so a client's proxy reports some of
// their requests instead.

// Conditions on an outbound request or connection, in CEL.
const (
	toMeshPeer     = `has(upstream.uri_san_peer_certificate)`
	upstreamFailed = `has(upstream.transport_failure_reason) && upstream.transport_failure_reason != ""`
	answered       = `has(response.code_details) && response.code_details == "via_upstream"`
	// waited holds for a request that has waited for a handshake. It gets an idle connection within microseconds.
	waited = `upstream.cx_pool_ready_duration > duration("300us")`
)

// keptPercent is the share of all requests that are reported, so that a restarted agent learns of the servers that a
// proxy is still connected to.
const keptPercent = 1

var (
	// inboundHandshakes reports the handshakes that succeeded or failed on a certificate. A listener logs each
	// connection when it closes.
	inboundHandshakes = sync.OnceValue(func() *accesslogv3.AccessLog {
		return handshakeLog(handshakes.Inbound, satisfies(onMTLSChain+" && (connection.mtls || "+certificateRejected+")"))
	})
	// connectionHandshakes reports the outbound TCP connections that reached a mesh peer or had a transport failure.
	connectionHandshakes = sync.OnceValue(func() *accesslogv3.AccessLog {
		return handshakeLog(handshakes.Outbound, allFilters(
			onlyTypes(datav3.AccessLogType_TcpConnectionEnd, tcpPeriodic), satisfies(toMeshPeer+" || "+upstreamFailed)))
	})
	// requestHandshakes reports the outbound requests that lost or could not make such a connection. Of those that a
	// mesh peer answered, it reports the ones that waited for a handshake, and a sample of the rest.
	requestHandshakes = sync.OnceValue(func() *accesslogv3.AccessLog {
		return handshakeLog(handshakes.Outbound, anyFilter(
			allFilters(flagged("UF", "UC", "URX"), satisfies(toMeshPeer+" || "+upstreamFailed)),
			allFilters(anyFilter(sample("chancery.report_kept", keptPercent), satisfies(waited)),
				satisfies(toMeshPeer+" && "+answered))))
	})
)

// handshakeLog reports in the form of TCP entries, also for HTTP, because they have no request headers. It keeps
// Envoy's small buffer: a lost report only delays a pause.
func handshakeLog(name string, filter *logFilter) *accesslogv3.AccessLog {
	config := reportConfig("")
	config.LogName = name
	config.FilterStateObjectsToLog = nil
	config.BufferSizeBytes = nil
	if name == handshakes.Outbound {
		config.CustomTags = metadataTags(ofCluster, clusterMetadata, handshakes.ServerTag)
	}
	return newLog("handshakes", filter, &grpclogv3.TcpGrpcAccessLogConfig{CommonConfig: config})
}

// clusterMetadata is the namespace of Chancery's values in a cluster's metadata.
const clusterMetadata = "chancery"

// markCluster sets the metadata of a cluster with mesh mTLS: the server's name for reports, and the root of the proxy's
// certificate, so that a rotation changes the cluster. Envoy drains the idle connections of a cluster that changes.
// Otherwise they would hide a server that rejects the new root until the rotation is over. The cluster changes after a
// revocation too, because the agent cannot tell which certificate a pooled connection has.
func markCluster(c *clusterv3.Cluster, server string, t Trust) {
	marks := []string{handshakes.ServerTag, server, "root", t.OwnRoot}
	if !t.settled.IsZero() {
		marks = append(marks, "revoked", t.settled.UTC().Format(time.RFC3339Nano))
	}
	c.Metadata = metadataOf(clusterMetadata, textStruct(marks...))
}

var (
	ofCluster  = &metadatav3.MetadataKind{Kind: &metadatav3.MetadataKind_Cluster_{Cluster: &metadatav3.MetadataKind_Cluster{}}}
	ofEndpoint = &metadatav3.MetadataKind{Kind: &metadatav3.MetadataKind_Host_{Host: &metadatav3.MetadataKind_Host{}}}
)

// metadataTags adds one value of metadata to reports, under its key.
func metadataTags(kind *metadatav3.MetadataKind, namespace, key string) []*tracingv3.CustomTag {
	return []*tracingv3.CustomTag{{Tag: key, Type: &tracingv3.CustomTag_Metadata_{
		Metadata: &tracingv3.CustomTag_Metadata{Kind: kind, MetadataKey: metadataPath(namespace, key)},
	}}}
}

func metadataPath(namespace, key string) *metadatav3.MetadataKey {
	return &metadatav3.MetadataKey{Key: namespace, Path: []*metadatav3.MetadataKey_PathSegment{
		{Segment: &metadatav3.MetadataKey_PathSegment_Key{Key: key}},
	}}
}

// addHandshakeLogs adds the reports to a proxy's own listeners.
func (r *resources) addHandshakeLogs() {
	r.editListeners(func(l *listenerv3.Listener) {
		switch l.TrafficDirection {
		case corev3.TrafficDirection_INBOUND:
			l.AccessLog = append(l.AccessLog, inboundHandshakes())
		case corev3.TrafficDirection_OUTBOUND:
			editProxies(l, reportOutboundConnections, func(m *hcmv3.HttpConnectionManager) {
				m.AccessLog = append(m.AccessLog, requestHandshakes())
			})
		}
	})
}

// reportOutboundConnections makes a TCP proxy report its connections' handshakes. It also reports the open ones,
// because those of a pool may never close.
func reportOutboundConnections(p *tcpproxyv3.TcpProxy) {
	if p.AccessLogOptions == nil {
		p.AccessLog = onlyIf(p.AccessLog, onlyTypes(datav3.AccessLogType_TcpConnectionEnd))
		p.AccessLogOptions = &tcpproxyv3.TcpProxy_TcpAccessLogOptions{
			AccessLogFlushInterval: durationpb.New(2 * reportEvery), // unless reportWhileOpen shortens it
		}
	}
	p.AccessLog = append(p.AccessLog, connectionHandshakes())
}
