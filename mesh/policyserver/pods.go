package policyserver

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
)

// podSource knows the pods that policies may select.
type podSource struct {
	naming  interface{ Pods() []policy.Workload } // see Env.Naming
	index   *pods.Index                           // nil without the group `linkerd`, or without clusters
	watches []*pods.Source                        // fill the index
}

// linkerdClusters returns the clusters whose pods and Namespaces Linkerd's policies depend on: those with policies, and
// the one with Linkerd proxies.
func linkerdClusters(p *Settings, env Env) []cluster {
	if env.Linkerd == nil {
		return nil
	}
	clusters := slices.Clone(p.clusters)
	if proxies := env.Proxies; proxies.Name != "" &&
		!slices.ContainsFunc(clusters, func(c cluster) bool { return c.name == proxies.Name }) {
		clusters = append(clusters, cluster{name: proxies.Name, kubeconfig: proxies.Kubeconfig})
	}
	return clusters
}

// openPodSource prepares the pod watches of the linkerdClusters.
func openPodSource(clusters []cluster, env Env) (*podSource, error) {
	s := &podSource{naming: env.Naming}
	if len(clusters) == 0 {
		return s, nil
	}
	logInvalid := func(w *policy.Workload) {
		for _, why := range env.Linkerd.Warnings(w) {
			env.Logger.Warn("a pod has an invalid annotation", "pod", w.String(), "reason", why)
		}
	}
	s.index = pods.NewIndex(collect.Map(clusters, func(c cluster) string { return c.name })...)
	for _, c := range clusters {
		watch, err := env.PodWatch.Open(c.name, c.kubeconfig, env.Logger)
		if err != nil {
			return nil, fmt.Errorf("linkerd: watching the pods of cluster %s: %w", c.name, err)
		}
		s.watches = append(s.watches, pods.NewSource(s.index, c.name, watch, logInvalid))
	}
	return s, nil
}

// known returns the pods that are watched for Linkerd or for secure naming.
func (s *podSource) known() (all []policy.Workload) {
	if s.naming != nil {
		all = s.naming.Pods()
	}
	if s.index != nil {
		all = append(s.index.Workloads(), all...)
	}
	return all
}

// listed reports whether policies need not wait for a cluster's pods.
func (s *podSource) listed(cluster string) bool { return s.index == nil || s.index.Listed(cluster) }

// details returns what Linkerd's policies need of a pod or nil, and whether a Linkerd proxy watches its policies here.
func (s *podSource) details(cluster, namespace, name string) (_ *policy.Pod, watched bool) {
	if s.index == nil {
		return nil, false
	}
	return s.index.Details(cluster, pods.Key{Namespace: namespace, Name: name})
}

// subscribe subscribes to the policies of an agent's workload, with the details of its pod if those are watched.
func (s *podSource) subscribe(attachers *percluster.Attachers, w policy.Workload) meshsync.PolicySubscription {
	if s.index == nil {
		return attachers.Share(w)
	}
	return s.index.Subscribe(attachers, w)
}
