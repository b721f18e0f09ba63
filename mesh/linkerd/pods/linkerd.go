package pods

import (
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
)

// Inherit sets how a cluster's pods appear to their Linkerd proxies. It does not affect what agents get. inherit
// returns a pod's details with the defaults of the Linkerd installation added.
func (x *Index) Inherit(cluster string, inherit func(policy.Pod) *policy.Pod) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.linkerdCluster = cluster
	x.inherit = inherit
	for _, w := range x.watchers {
		w.Notify()
	}
}

// Details returns a pod's details or nil, and whether a Linkerd proxy watches its policies here.
func (x *Index) Details(cluster string, key Key) (_ *policy.Pod, watched bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if w := x.pods[cluster][key]; w != nil {
		return x.asEnforced(cluster, w).Pod, x.watchers[key] != nil
	}
	return nil, false
}

// Meshed reports whether any pod of a cluster has a Linkerd proxy.
func (x *Index) Meshed(cluster string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, w := range x.pods[cluster] {
		if x.hasLinkerd(w) {
			return true
		}
	}
	return false
}

// The caller of the remaining methods holds mu.

// hasLinkerd reports whether a pod's labels declare a Linkerd proxy, or one watches its policies.
func (x *Index) hasLinkerd(w *policy.Workload) bool {
	return dataplane.OfPod(w.Labels, nil) == dataplane.Linkerd || x.watchers[keyOf(w)] != nil
}

// asEnforced returns a pod as the proxy that it has sees it.
func (x *Index) asEnforced(cluster string, w *policy.Workload) *policy.Workload {
	if x.hasLinkerd(w) {
		return x.asLinkerd(cluster, w)
	}
	return w
}

// asLinkerd returns a pod, which may be nil, with the function of Inherit applied to its details.
func (x *Index) asLinkerd(cluster string, w *policy.Workload) *policy.Workload {
	if w == nil || x.inherit == nil || cluster != x.linkerdCluster {
		return w
	}
	seen := *w
	seen.Pod = x.inherit(*w.Pod)
	return &seen
}
