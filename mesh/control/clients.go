package control

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh/registry"
)

// clientWorkload is a workload of the mesh, with its replicas.
type clientWorkload struct {
	registry.Key
	replicas registry.Replicas
	labels   map[string]string
	enforcer dataplane.Enforcer
}

// clientsOf returns the workloads that have a proxy, and the pods of the mesh that lack one unintentionally.
func clientsOf(c *clusterObjects) (all []clientWorkload) {
	meshed := map[scope]bool{}
	for o, replicas := range c.registry.AllReplicas() {
		pod := o.Value.(*registry.Pod)
		e := dataplane.OfPod(o.Labels, o.Annotations)
		switch {
		case e == dataplane.Waypoint:
			continue // it dials only its backends
		case e != dataplane.None:
			meshed[scope{o.Cluster, o.Namespace}] = true
		case o.Cluster == registry.Files || dataplane.OptedOut(dataplane.Pod{
			Namespace: o.Namespace, OwnerKind: pod.OwnerKind, Labels: o.Labels, HostNetwork: pod.HostNetwork,
		}):
			continue // a pod in a file need not declare its proxy
		}
		all = append(all, clientWorkload{o.Key, replicas, o.Labels, e})
	}
	// A pod without a proxy counts only if its namespace has proxies or has opted in, or if the pod itself has.
	all = slices.DeleteFunc(all, func(w clientWorkload) bool {
		space := scope{w.Cluster, w.Namespace}
		if _, known := meshed[space]; !known {
			meshed[space] = c.optedIn(w.Cluster, w.Namespace)
		}
		return !meshed[space] && !dataplane.OptedIn(w.labels)
	})
	for _, o := range c.registry.List(registry.WorkloadEntries) {
		if e, ok := o.Value.(*registry.Entry); ok && e.Workload != nil && e.Workload.Proxied {
			all = append(all, clientWorkload{o.Key, registry.Alone(o), e.Labels, dataplane.Machine})
		}
	}
	return all
}

// plaintextPairs describes each pair of kinds of proxies in one cluster that cannot use mTLS with each other.
func plaintextPairs(clients []clientWorkload) (all []string) {
	kinds := collect.Set(clients, func(w clientWorkload) dataplane.Enforcer { return w.enforcer })
	delete(kinds, dataplane.None)
	if len(kinds) < 2 {
		return nil
	}
	groups := map[string]map[dataplane.Enforcer]dataplane.Group{}
	for _, w := range clients {
		if byKind := groups[w.Cluster]; w.enforcer != dataplane.None {
			groups[w.Cluster] = collect.Put(byKind, w.enforcer, byKind[w.enforcer].Plus(w.replicas.Group()))
		}
	}
	for _, byKind := range groups {
		for i, x := range enforcement.Enforcers {
			for _, y := range enforcement.Enforcers[i+1:] {
				if byKind[x].Workloads == 0 || byKind[y].Workloads == 0 {
					continue
				}
				there := enforcement.MTLSTo(y).On(x, 0)
				back := enforcement.MTLSTo(x).On(y, 0)
				// istiod has its own ways to connect its proxies with ztunnel.
				if there.Outcome == enforcement.NotEnforced && back.Outcome == enforcement.NotEnforced {
					all = append(all, fmt.Sprintf("between %s and %s, %s",
						enforcement.Count(x, byKind[x]), enforcement.Count(y, byKind[y]), there.Note))
				}
			}
		}
	}
	slices.Sort(all)
	return all
}

// withoutAgents returns the clusters and namespaces that have proxies, of which an agent configures none. The entry of
// the root namespace covers the proxies of its whole cluster.
func withoutAgents(clients []clientWorkload, root string) map[scope]bool {
	none := map[scope]bool{}
	for _, w := range clients {
		for _, at := range []scope{{w.Cluster, w.Namespace}, {w.Cluster, root}} {
			if soFar, seen := none[at]; w.enforcer != dataplane.None && (soFar || !seen) {
				none[at] = !w.enforcer.HasAgent()
			}
		}
	}
	return none
}
