package server

import (
	"crypto/tls"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/admin/access"
	_ "github.com/chancery-project/chancery/agent" // for the descriptors of its services
	_ "github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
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

func TestD14OpenAdminStreamsEnd(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "")
	open := map[grpc.ClientStream]string{}
	for why, cert := range map[string]*tls.Certificate{
		"is revoked": s.valid(victor), "expired": s.svid(alice, time.Now().Add(2*time.Second)),
	} {
		conn := s.dial(cert)
		for service, info := range access.NewServer(s.service()).GetServiceInfo() {
			for _, m := range info.Methods {
				if name := service + "." + m.Name; streams[name] == "access.Guard" {
					desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true} // the request is never sent
					open[must(conn.NewStream(t.Context(), desc, "/"+service+"/"+m.Name))] = why
				}
			}
		}
		_, _ = whoAmI(t.Context(), conn) // follows the streams on their connection
	}
	must(s.authority.Revoker.Revoke(t.Context(),
		document.Revocation{Predicate: document.Predicate{SPIFFEID: victor}, Time: time.Now()}))
	for stream, why := range open {
		err := stream.RecvMsg(new(emptypb.Empty))
		if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), why) {
			t.Errorf("got %v, want %q", err, why)
		}
	}
	if len(open) != 6 {
		t.Errorf("%d streams were opened", len(open))
	}
}

func TestViewerCannotFillTheAuditLog(t *testing.T) {
	t.Parallel()
	s := startRemote(t, "jwt: {}\n")
	conn := s.dial(s.valid(victor))
	byVictor := func(r audit.Record) bool { return r.Actor == victor }
	plan := func(p *chanceryv1.Predicate) error {
		_, err := adminv1.NewOperatorClient(conn).PlanRevocation(t.Context(), &chanceryv1.RevokeRequest{Predicate: p})
		return err
	}
	long := strings.Repeat("<", 1_000_000)
	for _, p := range []*chanceryv1.Predicate{{Serial: long}, {SpiffeId: long}, {Node: long}} {
		if err := plan(p); err == nil || len(err.Error()) > 4096 {
			t.Errorf("an invalid predicate gets %.200v", err)
		}
	}
	if n := len(s.audited(byVictor)); n > 0 {
		t.Errorf("invalid predicates caused %d records", n)
	}
	for i := range 70 {
		must(0, plan(&chanceryv1.Predicate{SpiffeId: fmt.Sprint("spiffe://cluster.local/a", i)}))
	}
	callAll := func() int {
		for service, info := range access.NewServer(s.service()).GetServiceInfo() {
			for _, m := range info.Methods {
				if role, _ := roles.RoleFor("/" + service + "/" + m.Name); role == roles.Viewer {
					_ = callEmpty(t.Context(), conn, "/"+service+"/"+m.Name)
				}
			}
		}
		return len(s.audited(byVictor))
	}
	first := callAll()
	second := callAll()
	if first < 60 || first > 100 || second != first {
		t.Errorf("the viewer has %d records, and after repeating every RPC %d", first, second)
	}
	if size := must(os.Stat(s.settings.AuditLog)).Size(); size > 64<<10 {
		t.Errorf("the audit log has %d bytes", size)
	}
}
