package control

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
)

// ZtunnelConfig is the group `mesh.ztunnel`.
type ZtunnelConfig struct {
	// ServiceScopeConfigs selects the GLOBAL services, as in Istio's mesh config. Default: those labeled
	// istio.io/global=true.
	ServiceScopeConfigs []wds.ScopeConfig `json:"serviceScopeConfigs,omitempty"`
	// SingleCluster sends each ztunnel only its own cluster, and no scope.
	SingleCluster bool `json:"singleCluster,omitempty"`
	// GatewayNamespaces may hold east-west Gateways, besides the root namespace. Their writers control the way into a
	// network.
	GatewayNamespaces []string `json:"gatewayNamespaces,omitempty"`
}

func (z *ZtunnelConfig) validate() error {
	if z == nil {
		return nil
	}
	if _, _, err := wds.NewScopes(z.ServiceScopeConfigs); err != nil {
		return fmt.Errorf("mesh.ztunnel.%w", err)
	}
	for i, name := range z.GatewayNamespaces {
		if len(validation.IsDNS1123Label(name)) > 0 {
			return fmt.Errorf("mesh.ztunnel.gatewayNamespaces[%d]: invalid namespace %.80q", i, name)
		}
	}
	return nil
}

// ZtunnelEnv holds the parts of a server that ztunnels are served from.
type ZtunnelEnv struct {
	Service  *csr.Service
	Policies meshsync.PolicySource
	// Linkerd is set if policies depend on the details of each pod.
	Linkerd bool
}

// ServeZtunnel returns the gRPC service for ztunnels, if `mesh.ztunnel` is set. Call it before Run.
func (c *Controller) ServeZtunnel(env ZtunnelEnv) []*grpc.ServiceDesc {
	if c == nil || c.settings.config.Ztunnel == nil {
		return nil
	}
	z := c.settings.config.Ztunnel
	scopes, warnings, _ := wds.NewScopes(z.ServiceScopeConfigs) // validate has checked them
	for _, why := range warnings {
		c.env.Logger.Warn("an entry of mesh.ztunnel.serviceScopeConfigs is skipped", "reason", why.Error())
	}
	config := wds.Config{
		Registry: c.registry, Networks: map[string]string{}, ClusterDomain: c.settings.config.ClusterDomain,
		TrustDomain:   func() string { return ztunnelDomain(c.env.Authority.Document(), c.env.Domain) },
		DomainChanged: c.env.Authority.NextDocument, Scopes: scopes, SingleCluster: z.SingleCluster, PerPod: env.Linkerd,
		RootNamespace: c.settings.config.RootNamespace, GatewayNamespaces: z.GatewayNamespaces,
		WaitUntil: c.waitUntil, Logger: c.env.Logger, Metrics: c.env.Metrics,
	}
	for _, cluster := range c.settings.config.Clusters {
		config.Networks[cluster.Name] = cluster.Network
	}
	if env.Policies.Subscribe != nil {
		config.Subscribe = func(w policy.Workload) wds.Subscription { return env.Policies.Subscribe(w) }
	}
	c.scopes = scopes
	c.wds = wds.New(config)
	serve := func(ctx context.Context, caller csr.Caller, stream grpc.ServerStream) error {
		defer c.ztunnels.connect(caller.Cluster, caller.Node)()
		return c.wds.ServeClient(ctx, caller.Cluster, caller.Namespace+"/"+caller.PodName, stream)
	}
	return []*grpc.ServiceDesc{env.Service.NodeStream("wds", wds.Service, wds.Method, serve)}
}

// viewTimeout is how long a status waits for the first view of a cluster to be built.
const viewTimeout = 5 * time.Second

// podAddress is an address within the scope of a cluster.
type podAddress struct{ cluster, address string }

// ambientAddresses returns the addresses of the pods that ztunnel reaches with mTLS.
func (c *Controller) ambientAddresses() map[podAddress]bool {
	ambient := map[podAddress]bool{}
	for o := range c.registry.AllPods() {
		for _, a := range o.Value.(*registry.Pod).Addresses {
			if wds.UsesHBONE(o) {
				ambient[podAddress{c.scopeOf(o.Cluster), a.String()}] = true
			}
		}
	}
	return ambient
}

// addAmbient adds to a status what is closed for ztunnel.
func (c *Controller) addAmbient(ctx context.Context, resp *chanceryv1.GetMeshStatusResponse) {
	if c.wds == nil || !resp.Synced {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	warnings, err := c.wds.Warnings(ctx)
	if err != nil {
		warnings = []string{"ztunnel's configuration was not checked: " + err.Error()}
	}
	resp.Warnings = append(resp.Warnings, warnings...)
}

// ExplainRoute returns what a pod's ztunnel does with its connections to a destination.
func (c *Controller) ExplainRoute(
	ctx context.Context, q *chanceryv1.ExplainRouteRequest,
) (*chanceryv1.ExplainRouteResponse, error) {
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	if c.wds == nil {
		return nil, status.Error(codes.FailedPrecondition, "ztunnel is not served: the config has no `mesh.ztunnel`")
	}
	result, err := c.wds.Explain(ctx, q.GetFrom(), q.GetTo())
	if err != nil {
		return nil, err
	}
	resp := &chanceryv1.ExplainRouteResponse{Steps: result.Steps}
	for _, h := range result.Hops {
		resp.Hops = append(resp.Hops, &chanceryv1.RouteHop{
			Share: h.Share, Error: h.Error, Workload: h.Workload.GetUid(), Cluster: h.Workload.GetClusterId(),
			Waypoint: h.Waypoint, Protocol: h.Protocol, Address: h.Address, Authority: h.Authority,
			Identities: h.Identities,
		})
	}
	return resp, nil
}
