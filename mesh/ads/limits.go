package ads

import (
	"math"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// This file replaces Envoy's default limits, which are meant for an edge proxy. Only clients without a certificate keep
// such limits. doc.go lists each default.

const (
	// The limits on the headers of a request or response. Envoy's are 60 KiB and 100.
	maxHeadersKiB, maxHeaders = 1024, 10_000
	// maxFieldKiB is the most that Envoy allows for one compressed HTTP/2 header.
	maxFieldKiB = 256

	// A stream's window is also how much Envoy buffers for it, so a paused stream takes the windows of both its sides.
	// A stream moves at most one window in a round trip, so the side towards another pod has the larger one. A waypoint
	// or an egress gives its clients the smaller one. Smaller windows cost CPU time; test/bench/ads measures both.
	localWindow, remoteWindow = 1 << 20, 3 << 20

	// A slow client fills every buffer on its way, so these decide how many such clients a proxy survives. Smaller ones
	// cost CPU time; test/bench/ads measures both. bufferKiB is for each buffer of a connection or a hop.
	bufferKiB = 128
	// The kernel charges its sockets' buffers to the proxy's container too. unsentBytes limits what waits for a client,
	// but not the data in flight. receiveBytes is half of what waits on the connection from the application.
	unsentBytes, receiveBytes = 64 << 10, 64 << 10
	// retryBytes is how much of a request's body the proxy keeps in order to repeat it.
	retryBytes = 1 << 20

	// pooledStreams is the number of streams after which the proxy opens another connection to its application. Envoy
	// sends them before it knows the server's limit, and RFC 9113 recommends that a server allows this many.
	pooledStreams = 100
	// remoteStreams is that number towards another pod, where each connection costs a handshake. A server without a
	// proxy may refuse all but pooledStreams of them in each attempt.
	remoteStreams = maxAttempts * pooledStreams
	// refusedRetries limits the repetitions of a gRPC call whose stream the application refused. It is enough for
	// pooledStreams concurrent calls, even if the application allows only one stream on a connection.
	refusedRetries = pooledStreams
	// refusedBytes is how much of a call the proxy keeps in order to repeat it. Envoy frees the copy only when the call
	// ends.
	refusedBytes = 256 << 10

	// manyFrames is more than fit into a connection's buffer, so flow control stops a correct peer first.
	manyFrames = 1 << 18

	// applicationConnect outlasts the kernel's own attempts to reach an application whose backlog is full.
	applicationConnect = 3 * time.Minute

	// meshIdle stands for no timeout. Draining can shorten an idle timeout only if there is one.
	meshIdle = 365 * 24 * time.Hour

	// Limits for the clients of an HTTPS port, which the gateway's application can no longer apply itself.
	httpsHeadersKiB, httpsStreams, httpsResets = 96, 128, 250
	httpsHeadersTimeout                        = time.Minute
	httpsStreamWindow, httpsAllWindow          = 256 << 10, 1 << 20
)

var bufferLimit = wrapperspb.UInt32(bufferKiB << 10)

// noLimits lifts Envoy's default of 1,024 connections and requests for a cluster.
var noLimits = func() *clusterv3.CircuitBreakers {
	most := wrapperspb.UInt32(math.MaxUint32)
	return &clusterv3.CircuitBreakers{Thresholds: []*clusterv3.CircuitBreakers_Thresholds{
		{MaxConnections: most, MaxPendingRequests: most, MaxRequests: most, MaxRetries: most},
	}}
}()

// sharedHTTP2 returns the options of a connection on which no stream may hold up or end another. Envoy counts a paused
// stream's data against the connection's window, so that window is the largest possible.
func sharedHTTP2(window uint32) *corev3.Http2ProtocolOptions {
	many := wrapperspb.UInt32(manyFrames)
	return &corev3.Http2ProtocolOptions{
		InitialStreamWindowSize: wrapperspb.UInt32(window), InitialConnectionWindowSize: wrapperspb.UInt32(math.MaxInt32),
		MaxOutboundFrames: many, MaxOutboundControlFrames: many, MaxInboundPriorityFramesPerStream: many,
		MaxConsecutiveInboundFramesWithEmptyPayload: many, MaxInboundWindowUpdateFramesPerDataFrameSent: many,
		OverrideStreamErrorOnInvalidHttpMessage: wrapperspb.Bool(true),
		MaxHeaderFieldSizeKb:                    wrapperspb.UInt32(maxFieldKiB),
	}
}

// pooledHTTP2 returns the options of the connections that the proxy opens.
func pooledHTTP2(window, streams uint32) *corev3.Http2ProtocolOptions {
	o := sharedHTTP2(window)
	o.MaxConcurrentStreams = wrapperspb.UInt32(streams)
	return o
}

// trustClients lifts the limits of a connection manager whose clients have a certificate, or are the pod's application.
func trustClients(m *hcmv3.HttpConnectionManager, window uint32) {
	o := sharedHTTP2(window)
	o.MaxConcurrentStreams = wrapperspb.UInt32(math.MaxInt32)
	o.StreamResetBurst = wrapperspb.UInt64(math.MaxInt32)
	o.StreamResetRate = wrapperspb.UInt64(math.MaxInt32)
	m.Http2ProtocolOptions = o
	m.CommonHttpProtocolOptions.IdleTimeout = durationpb.New(meshIdle)
}

// guardClients keeps Envoy's limits for the clients of a connection manager, which have no certificate.
//
// Envoy's own guard against floods of canceled streams covers a whole process, so the bootstrap turns it off. The codec
// nghttp2 has such a guard for each connection. It is Envoy's default, and Envoy warns if a codec is chosen.
func guardClients(m *hcmv3.HttpConnectionManager) {
	m.Http2ProtocolOptions = &corev3.Http2ProtocolOptions{InitialStreamWindowSize: wrapperspb.UInt32(remoteWindow)}
}

// limitHTTPS tightens the limits of a connection manager for the clients of a gateway's HTTPS port.
func limitHTTPS(m *hcmv3.HttpConnectionManager) {
	m.MaxRequestHeadersKb = wrapperspb.UInt32(httpsHeadersKiB)
	m.RequestHeadersTimeout = durationpb.New(httpsHeadersTimeout)
	o := m.Http2ProtocolOptions
	o.MaxConcurrentStreams = wrapperspb.UInt32(httpsStreams)
	o.StreamResetBurst = wrapperspb.UInt64(httpsResets)
	o.InitialStreamWindowSize = wrapperspb.UInt32(httpsStreamWindow)
	o.InitialConnectionWindowSize = wrapperspb.UInt32(httpsAllWindow)
}
