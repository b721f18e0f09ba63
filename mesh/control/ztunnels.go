package control

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Ztunnels serves workloads and policies to the ztunnel of each node.
type Ztunnels struct {
	settings  *Settings
	env       Env
	registry  *registry.Registry
	waitUntil time.Time   // when the wait for clusters that have not synced ends
	server    *wds.Server // set by Serve

	mu      sync.Mutex        // guards streams
	streams map[[2]string]int // counts the open streams, by cluster and node
}

// ZtunnelEnv holds the parts of a server that ztunnels are served from.
type ZtunnelEnv struct {
	Service  *csr.Service
	Policies meshsync.PolicySource
	// Linkerd is set if policies depend on the details of each pod.
	Linkerd bool
}

// Serve returns the gRPC service for ztunnels. Call it before Controller.Run and any admin call.
func (z *Ztunnels) Serve(env ZtunnelEnv) []*grpc.ServiceDesc {
	group := z.settings.config.Ztunnel
	scopes, warnings, _ := wds.NewScopes(group.ServiceScopeConfigs) // Parse has checked them
	for _, why := range warnings {
		z.env.Logger.Warn("an entry of mesh.ztunnel.serviceScopeConfigs is skipped", "reason", why.Error())
	}
	config := wds.Config{
		Registry: z.registry, Networks: map[string]string{}, ClusterDomain: z.settings.config.ClusterDomain,
		TrustDomain:   func() string { return ztunnelDomain(z.env.Authority.Document(), z.env.Domain) },
		DomainChanged: z.env.Authority.NextDocument, Scopes: scopes, SingleCluster: group.SingleCluster,
		RootNamespace: z.settings.config.RootNamespace, GatewayNamespaces: group.GatewayNamespaces,
		PerPod: env.Linkerd, WaitUntil: z.waitUntil, Logger: z.env.Logger, Metrics: z.env.Metrics,
	}
	for _, cluster := range z.settings.config.Clusters {
		config.Networks[cluster.Name] = cluster.Network
	}
	if env.Policies.Subscribe != nil {
		config.Subscribe = func(w policy.Workload) wds.Subscription { return env.Policies.Subscribe(w) }
	}
	z.server = wds.New(config)
	serve := func(ctx context.Context, caller csr.Caller, stream grpc.ServerStream) error {
		defer z.connect(caller.Cluster, caller.Node)()
		return z.server.ServeClient(ctx, caller.Cluster, caller.Namespace+"/"+caller.PodName, stream)
	}
	return []*grpc.ServiceDesc{env.Service.NodeStream("wds", wds.Service, wds.Method, serve)}
}

// close stops the server, if Serve has started one.
func (z *Ztunnels) close() {
	if z.server != nil {
		z.server.Close()
	}
}

// connect records a stream until done is called.
func (z *Ztunnels) connect(cluster, node string) (done func()) {
	add := func(n int) {
		z.mu.Lock()
		defer z.mu.Unlock()
		key := [2]string{cluster, node}
		z.streams = collect.Put(z.streams, key, z.streams[key]+n)
		if z.streams[key] == 0 {
			delete(z.streams, key)
		}
	}
	add(1)
	return func() { add(-1) }
}

// connected reports whether a cluster's ztunnels are served, and whether that of a node is connected.
func (z *Ztunnels) connected(cluster, node string) (served, connected bool) {
	z.mu.Lock()
	defer z.mu.Unlock()
	return slices.Contains(z.registry.Clusters(), cluster), z.streams[[2]string{cluster, node}] > 0
}

// warningsTimeout is how long a status waits for the first configuration of a cluster to be built.
const warningsTimeout = 5 * time.Second

// warnings describes what is closed for ztunnel.
func (z *Ztunnels) warnings(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, warningsTimeout)
	defer cancel()
	warnings, err := z.server.Warnings(ctx)
	if err != nil {
		return []string{"ztunnel's configuration was not checked: " + err.Error()}
	}
	return warnings
}

// ztunnelDomain returns the trust domain of all ambient workloads.
//
// ztunnel accepts only peers of its own trust domain, so a migration moves all of them at once. That happens when every
// identity is issued in the new trust domain, and not while only a share of them is.
func ztunnelDomain(doc *document.Document, td trust.Domain) string {
	current := doc.CurrentDomain(td).String()
	r := doc.Rotating(td)
	if r == nil || r.Migration == nil || !r.HasSigned() {
		return current
	}
	onlyAShare := r.Phase == document.PhaseIssue && r.Migration.Share < phases.All
	if onlyAShare {
		return current
	}
	return r.Migration.To // after a rollback, the original trust domain
}
