package ads

import (
	"encoding/json"
	"net/netip"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	metricsv3 "github.com/envoyproxy/go-control-plane/envoy/config/metrics/v3"
	internalv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/bootstrap/internal_listener/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/sds/xds"
)

// Node returns the node that identifies the proxy to the agent.
func (p *Proxy) Node() (*corev3.Node, error) {
	reported := *p
	reported.HasInternalListeners = true
	text, err := json.Marshal(reported)
	return &corev3.Node{Id: xds.MeshProxy, Cluster: xds.MeshProxy, Metadata: textStruct(metadataKey, string(text))}, err
}

// Admin is where Envoy serves its admin interface, which has no authentication. The zero value turns it off.
type Admin struct {
	Port netip.AddrPort
	// Socket is set instead for a Unix socket, which only Envoy's user and root can use.
	Socket string
}

// address returns nil for the zero value.
func (a Admin) address() *corev3.Address {
	switch {
	case a.Socket != "":
		return &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: a.Socket, Mode: 0o600}}}
	case a.Port.IsValid():
		return addressOf(a.Port)
	}
	return nil
}

// Bootstrap returns the JSON bootstrap of an Envoy that gets its configuration from the agent on a socket.
func (p *Proxy) Bootstrap(socket string, admin Admin) ([]byte, error) {
	if err := p.check(admin.Port); err != nil {
		return nil, err
	}
	node, err := p.Node()
	if err != nil {
		return nil, err
	}
	// Envoy sends its node metadata over SDS too. That is how the gate of a rotation learns that it accepts ML-DSA.
	node.Metadata.Fields[xds.MLDSAKey] = structpb.NewBoolValue(true)
	agent := staticCluster(envoy.DefaultAgentCluster, &corev3.Address{
		Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: socket}},
	})
	agent.TypedExtensionProtocolOptions = httpOptions(explicitHTTP2())
	agent.PerConnectionBufferLimitBytes = nil // Envoy drops reports while the buffer is full
	source := fromADS()
	api := agentAPI(corev3.ApiConfigSource_DELTA_GRPC)
	api.SetNodeOnFirstMessageOnly = true
	b := &bootstrapv3.Bootstrap{
		Node:             node,
		StaticResources:  &bootstrapv3.Bootstrap_StaticResources{Clusters: []*clusterv3.Cluster{agent}},
		DynamicResources: &bootstrapv3.Bootstrap_DynamicResources{AdsConfig: api, CdsConfig: source, LdsConfig: source},
		// Most clusters never carry traffic, and their statistics would take most of Envoy's memory.
		DeferredStatOptions: &bootstrapv3.Bootstrap_DeferredStatOptions{EnableDeferredCreationStats: true},
		StatsConfig:         smallHistograms,
		LayeredRuntime:      runtimeFlags,
		BootstrapExtensions: []*corev3.TypedExtensionConfig{
			extension("envoy.bootstrap.internal_listener",
				&internalv3.InternalListener{BufferSizeKb: wrapperspb.UInt32(bufferKiB)}),
		},
		// By default, Envoy keeps all memory that it has freed.
		MemoryAllocatorManager: &bootstrapv3.MemoryAllocatorManager{BytesToRelease: 1 << 20},
	}
	if address := admin.address(); address != nil {
		b.Admin = &bootstrapv3.Admin{Address: address}
		if p.Metrics {
			bootstrapMetrics(b, address)
		}
	}
	return envoy.JSON(b)
}

// smallHistograms makes histograms grow with their values. Each cluster has several, on each thread.
var smallHistograms = &metricsv3.StatsConfig{HistogramBucketSettings: []*metricsv3.HistogramBucketSettings{{
	Match: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Contains{Contains: "."}},
	Bins:  wrapperspb.UInt32(1),
}}}

// runtimeFlags are the settings that Envoy has only for a whole process.
var runtimeFlags = &bootstrapv3.LayeredRuntime{Layers: []*bootstrapv3.RuntimeLayer{{
	Name: "chancery", LayerSpecifier: &bootstrapv3.RuntimeLayer_StaticLayer{StaticLayer: &structpb.Struct{
		Fields: map[string]*structpb.Value{
			// Envoy would close a connection after 250 calls with short deadlines; see guardClients.
			"overload.premature_reset_total_stream_count": structpb.NewNumberValue(1e15),
			// Envoy 1.40 resets a connection that an internal listener closes, and so loses the last response.
			"envoy.reloadable_features.enable_send_rst_on_user_space_socket": structpb.NewBoolValue(false),
		},
	}},
}}}

func explicitHTTP2() *upstreamv3.HttpProtocolOptions {
	return &upstreamv3.HttpProtocolOptions{UpstreamProtocolOptions: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_{
		ExplicitHttpConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig{
			ProtocolConfig: &upstreamv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{
				Http2ProtocolOptions: &corev3.Http2ProtocolOptions{},
			},
		},
	}}
}

// fromADS returns the source of resources on the ADS stream. Envoy waits for those, because a cluster would otherwise
// replace its previous version without any endpoint.
func fromADS() *corev3.ConfigSource {
	return &corev3.ConfigSource{
		ResourceApiVersion: corev3.ApiVersion_V3, InitialFetchTimeout: noTimeout,
		ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
	}
}

// fromAgent is the source of secrets and policy filters. A listener or cluster waits until it has them.
var fromAgent = &corev3.ConfigSource{
	ResourceApiVersion: corev3.ApiVersion_V3, InitialFetchTimeout: noTimeout,
	ConfigSourceSpecifier: &corev3.ConfigSource_ApiConfigSource{ApiConfigSource: agentAPI(corev3.ApiConfigSource_GRPC)},
}

// agentAPI returns the source of an xDS stream to the agent.
func agentAPI(kind corev3.ApiConfigSource_ApiType) *corev3.ApiConfigSource {
	// By default, Envoy can take 30 s to reconnect to a restarted agent.
	retry := &corev3.RetryPolicy{RetryBackOff: &corev3.BackoffStrategy{
		BaseInterval: durationpb.New(200 * time.Millisecond), MaxInterval: durationpb.New(2 * time.Second),
	}}
	return &corev3.ApiConfigSource{
		ApiType: kind, TransportApiVersion: corev3.ApiVersion_V3,
		GrpcServices: []*corev3.GrpcService{{TargetSpecifier: &corev3.GrpcService_EnvoyGrpc_{
			EnvoyGrpc: &corev3.GrpcService_EnvoyGrpc{ClusterName: envoy.DefaultAgentCluster, RetryPolicy: retry},
		}}},
	}
}
