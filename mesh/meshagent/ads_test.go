//go:build !noclientset

package meshagent

import (
	"context"
	"slices"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/mesh/ads"
)

const nodeServices = `{apiVersion: v1, kind: Service, metadata: {name: db, namespace: default},
  spec: {clusterIP: 240.0.0.1, ports: [{port: 5432}]}}`

// checkADS checks that a node agent serves ADS to its own pods only.
func (s *nodeSite) checkADS(local, remote *corev1.Pod) {
	clusters := func(p *corev1.Pod) ([]*discoveryv3.Resource, error) {
		s.caller.Store(string(p.UID))
		conn := must(grpc.NewClient("unix:"+s.dir+"/s/a.sock",
			grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
		defer cancel()
		stream := must(discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx))
		proxy := ads.Proxy{Outbound: []ads.Outbound{must(ads.ParseOutbound("7000=default/db:5432"))}}
		stream.Send(&discoveryv3.DeltaDiscoveryRequest{Node: must(proxy.Node()), TypeUrl: ads.ClusterType})
		r, err := stream.Recv()
		return r.GetResources(), err
	}
	got, err := clusters(local)
	if !slices.ContainsFunc(got, func(r *discoveryv3.Resource) bool { return r.Name == "default/db:5432" }) {
		s.Errorf("a pod got %d clusters, without the service's: %v", len(got), err)
	}
	if _, err := clusters(remote); status.Code(err) != codes.PermissionDenied {
		s.Errorf("a pod of another node: %v", err)
	}
}
