package meshserver

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "github.com/chancery-project/chancery/agent" // for the descriptors of its services
	_ "github.com/chancery-project/chancery/agent/csi"
	_ "github.com/chancery-project/chancery/mesh/meshagent"
)

// streams says how each streaming RPC ends when its caller loses access, by method or by service.
var streams = map[string]string{
	"chancery.v1.Operator.SearchLog": "access.Guard",
	"chancery.v1.Operator.CopyLog":   "access.Guard",
	"chancery.v1.Relay.Call":         "access.Guard",
	"chancery.v1.Issuance.Sync":      "hub.Access",
	"chancery.v1.Parent.Follow":      "as csr.Service.NodeStream, and when its cluster is forgotten",

	"chancery.v1.GlobalServices.WatchExports": "the handler checks the caller's chain and its cluster's pin every 3 s",

	"io.linkerd.proxy.inbound.InboundServerPolicies.WatchPort": "the handler checks its caller again",
	"io.linkerd.proxy.outbound.OutboundPolicies.Watch":         "the handler checks its caller again",
	"envoy.service.discovery.v3.AggregatedDiscoveryService.DeltaAggregatedResources": "on a server, " +
		"csr.Service.NodeStream; on an agent, as SDS",
	"envoy.service.discovery.v3.AggregatedDiscoveryService.StreamAggregatedResources": notServed,

	"SpiffeWorkloadAPI.FetchX509SVID":                              onAgent,
	"SpiffeWorkloadAPI.FetchX509Bundles":                           onAgent,
	"SpiffeWorkloadAPI.FetchJWTBundles":                            onAgent,
	"SpiffeWorkloadAPI.FetchWITSVID":                               notServed,
	"SpiffeWorkloadAPI.FetchWITBundles":                            notServed,
	"envoy.service.secret.v3.SecretDiscoveryService.StreamSecrets": onAgent,
	"envoy.service.secret.v3.SecretDiscoveryService.DeltaSecrets":  onAgent,

	"envoy.service.extension.v3.ExtensionConfigDiscoveryService.StreamExtensionConfigs": onAgent,
	"envoy.service.extension.v3.ExtensionConfigDiscoveryService.DeltaExtensionConfigs":  onAgent,

	"envoy.service.accesslog.v3.AccessLogService.StreamAccessLogs":    onAgent,
	"envoy.service.cluster.v3.ClusterDiscoveryService.DeltaClusters":  onAgent,
	"envoy.service.cluster.v3.ClusterDiscoveryService.StreamClusters": notServed,

	"envoy.service.route.v3.RouteDiscoveryService.StreamRoutes": "it follows the proxy's ADS stream, and ends with it",
	"envoy.service.route.v3.RouteDiscoveryService.DeltaRoutes":  notServed,
	"envoy.service.route.v3.VirtualHostDiscoveryService":        notServed,
	"envoy.service.route.v3.ScopedRoutesDiscoveryService":       notServed,

	"spiffe.broker.API.SubscribeToX509SVID":    onBroker,
	"spiffe.broker.API.SubscribeToX509Bundles": onBroker,
	"spiffe.broker.API.SubscribeToJWTBundles":  onBroker,

	"csi.v1.SnapshotMetadata":                  notServed,
	"io.linkerd.proxy.destination.Destination": notServed,

	"grpc.health.v1.Health.Watch":                                   public,
	"grpc.reflection.v1.ServerReflection.ServerReflectionInfo":      public,
	"grpc.reflection.v1alpha.ServerReflection.ServerReflectionInfo": public,
}

const (
	onAgent = "a deleted pod is disconnected, and a removed registration or an eviction withdraws the view; " +
		"a revoked identity keeps only trust bundles, CRLs and its own policies"
	onBroker  = "it ends with the broker's access, or with its workload"
	public    = "it needs no credential"
	notServed = "only its descriptor is linked"
)

// TestEveryStreamIsListed fails for a new streaming RPC of the server or the agent. Make it end within 5 s of a
// revocation, an eviction or a removed role, test that, and then list it.
func TestEveryStreamIsListed(t *testing.T) {
	found := map[string]bool{}
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			for j := range service.Methods().Len() {
				m := service.Methods().Get(j)
				if !m.IsStreamingClient() && !m.IsStreamingServer() {
					continue
				}
				name := string(m.FullName())
				if streams[string(service.FullName())] == notServed {
					name = string(service.FullName())
				}
				if found[name] = true; streams[name] == "" {
					t.Errorf("streaming RPC %s is not listed", name)
				}
			}
		}
		return true
	})
	for name, how := range streams {
		if !found[name] && how != notServed {
			t.Errorf("%s is listed, but is no streaming RPC", name)
		}
	}
}
