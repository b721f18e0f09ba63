package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"syscall"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	xds "github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// The servers that are compared.
const ours, snapshot = "chancery", "go-control-plane"

// serve runs a server in a child process. SIGUSR1 changes an endpoint of the first service.
func serve(server, socket string) {
	g := grpc.NewServer(grpc.MaxRecvMsgSize(8<<20), grpc.ReadBufferSize(1<<10), grpc.WriteBufferSize(16<<10))
	start := startOurs
	if server == snapshot {
		start = startSnapshot
	}
	change := start(g)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	go g.Serve(parts.Must(net.Listen("unix", socket)))
	go func() {
		for revision := 1; ; revision++ {
			<-signals
			change(revision)
		}
	}()
	io.Copy(io.Discard, os.Stdin) // until the parent exits
}

func startOurs(g *grpc.Server) (change func(revision int)) {
	destination := func(service, revision int) *mesh.Resource {
		p := mesh.Port{Number: 80, Protocol: mesh.HTTP}
		for _, a := range addresses(service, revision) {
			p.Endpoints = append(p.Endpoints, mesh.Endpoint{Address: a, Port: 8080, MTLS: true})
		}
		return &mesh.Resource{Destination: &mesh.Destination{
			Name: name(service), Ports: []mesh.Port{p},
			Identities: []string{fmt.Sprint("spiffe://td/ns/a/sa/", service)},
			Addresses:  map[string][]netip.Addr{"": {netip.MustParseAddr(ip(240, service+1))}},
		}}
	}
	table := new(mesh.Table)
	all := map[string]*mesh.Resource{}
	for i := range *services {
		all[name(i)] = destination(i, 0)
	}
	table.Apply(all, nil)
	policies := parts.Must(policy.NewEffective(&policy.Set{
		Workload: policy.Workload{Namespace: "ns-0"}, Peer: policy.PeerModes{Mode: policy.Permissive},
		Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
	}))
	workload := &ads.Workload{
		Client:   func() (mesh.Client, <-chan struct{}) { return mesh.Client{Namespace: "ns-0"}, nil },
		Policies: func() (*policy.Effective, <-chan struct{}) { return policies, nil },
		Trust:    func() (*ads.Trust, <-chan struct{}) { return &ads.Trust{Local: []string{"td"}}, nil },
	}
	s := ads.New(ads.Config{
		Table:  func() *mesh.Table { return table },
		Attest: func(context.Context) (*ads.Workload, error) { return workload, nil },
	})
	s.Register(g)
	go s.Run(context.Background())
	return func(revision int) { table.Apply(map[string]*mesh.Resource{name(0): destination(0, revision)}, nil) }
}

// startSnapshot serves one snapshot of the called services to all proxies, which is the cache's cheapest use.
func startSnapshot(g *grpc.Server) (change func(revision int)) {
	assignment := func(service, revision int) types.Resource {
		group := new(endpointv3.LocalityLbEndpoints)
		for _, a := range addresses(service, revision) {
			address := &corev3.SocketAddress{
				Address: a, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 8080},
			}
			group.LbEndpoints = append(group.LbEndpoints, &endpointv3.LbEndpoint{
				HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: &endpointv3.Endpoint{
					Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: address}},
				}},
			})
		}
		return &endpointv3.ClusterLoadAssignment{
			ClusterName: name(service), Endpoints: []*endpointv3.LocalityLbEndpoints{group},
		}
	}
	var clusters, assignments []types.Resource
	for i := range *called {
		eds := &clusterv3.Cluster_EdsClusterConfig{ServiceName: name(i)}
		clusters = append(clusters, &clusterv3.Cluster{Name: name(i), EdsClusterConfig: eds})
		assignments = append(assignments, assignment(i, 0))
	}
	ctx := context.Background()
	snapshots := cache.NewSnapshotCache(true, cache.IDHash{}, nil)
	change = func(revision int) {
		assignments[0] = assignment(0, revision)
		parts.Check(snapshots.SetSnapshot(ctx, node.Id, parts.Must(cache.NewSnapshot(fmt.Sprint(revision),
			map[string][]types.Resource{
				ads.ClusterType: clusters, ads.EndpointType: assignments,
				ads.ListenerType: {&listenerv3.Listener{Name: "outbound"}},
			}))))
	}
	change(0)
	discoveryv3.RegisterAggregatedDiscoveryServiceServer(g, xds.NewServer(ctx, snapshots, nil))
	return change
}
