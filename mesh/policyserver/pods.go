package policyserver

import (
	"context"
	"fmt"
	"slices"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/linkerd/inbound"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
)

// linkerdClusters returns the clusters whose pods and Namespaces Linkerd's policies depend on: those with policies, and
// the one with Linkerd proxies.
func (d *Controller) linkerdClusters() []cluster {
	if d.env.Linkerd == nil {
		return nil
	}
	clusters := slices.Clone(d.settings.clusters)
	if own := d.env.Proxies; own.Name != "" &&
		!slices.ContainsFunc(clusters, func(c cluster) bool { return c.name == own.Name }) {
		clusters = append(clusters, cluster{name: own.Name, kubeconfig: own.Kubeconfig})
	}
	return clusters
}

// openPods prepares the pod watches.
func (d *Controller) openPods() error {
	clusters := d.linkerdClusters()
	if len(clusters) == 0 {
		return nil
	}
	names := collect.Map(clusters, func(c cluster) string { return c.name })
	d.pods = pods.NewIndex(names...)
	for _, c := range clusters {
		watch, err := d.env.PodWatch.Open(c.name, c.kubeconfig, d.env.Logger)
		if err != nil {
			return fmt.Errorf("linkerd: watching the pods of cluster %s: %w", c.name, err)
		}
		d.podSources = append(d.podSources, pods.NewSource(d.pods, c.name, watch, d.checkPod))
	}
	return nil
}

// knownPods returns the pods that are watched for Linkerd or for secure naming.
func (d *Controller) knownPods() []policy.Workload {
	if d.pods == nil {
		return d.env.Naming.Pods()
	}
	return append(d.pods.Workloads(), d.env.Naming.Pods()...)
}

// checkPod logs a pod's invalid Linkerd annotations.
func (d *Controller) checkPod(w *policy.Workload) {
	for _, why := range d.env.Linkerd.Warnings(w) {
		d.env.Logger.Warn("a pod has an invalid annotation", "pod", w.String(), "reason", why)
	}
}

// follow subscribes to the policies of an agent's workload.
func (d *Controller) follow(w policy.Workload) meshsync.PolicySubscription {
	if d.pods == nil {
		return d.views.Share(w)
	}
	return d.pods.Subscribe(d.views, w)
}

// ServeLinkerd registers InboundServerPolicies, if policies are configured. caller authenticates a call, and recheck
// returns a cheaper function that does so again; see inbound.Service.
func (d *Controller) ServeLinkerd(
	r grpc.ServiceRegistrar, caller func(context.Context) (namespace, account string, err error),
	recheck func(context.Context) func() error,
) {
	if d == nil || d.env.Proxies.Name == "" {
		return
	}
	s := &inbound.Service{
		Policies: d.views, Pods: d.pods, Cluster: d.env.Proxies.Name, Settings: *d.env.Linkerd, Caller: caller,
		Recheck: recheck,
	}
	if d.installation != nil {
		s.Ready = d.installation.tried
	}
	pb.RegisterInboundServerPoliciesServer(r, s)
	d.env.Metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_policy_linkerd_watches", Help: "Ports whose policy a Linkerd proxy is watching.",
	}, func() float64 { return float64(s.Watches()) }))
}
