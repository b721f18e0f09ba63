package wds

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// PodUID returns the name of a pod's resource. ztunnel recognizes pods by this form.
func PodUID(cluster string, pod registry.Name) string { return cluster + "//Pod/" + pod.String() }

// nativeTunnel reports whether a pod terminates HBONE itself.
func nativeTunnel(pod *registry.Object) bool {
	g := policy.GatewayOf(pod.Labels)
	behindZtunnel := dataplane.OfPod(pod.Labels, nil) == dataplane.Waypoint
	bareWaypoint := g != nil && g.Waypoint && !behindZtunnel
	return pod.Labels["networking.istio.io/tunnel"] == "http" || bareWaypoint
}

// UsesHBONE reports whether ztunnel reaches a pod with mTLS.
func UsesHBONE(pod *registry.Object) bool {
	return pod.Annotations["ambient.istio.io/redirection"] == "enabled" || nativeTunnel(pod)
}

// podBuilder builds the resources of pods.
type podBuilder struct {
	scope     *clusterScope
	gateways  *gatewayIndex
	waypoints *waypointRouter
	claims    *claims
	policies  *policies
	warnings  *warnings

	built map[registry.Key]bool // the pods that have a resource
}

// update adds a pod's resource, or its removal, to a batch. memberships has the pod's Services.
func (b *podBuilder) update(batch batch, key registry.Key, memberships map[registry.Name]membership) {
	if r := b.build(key, memberships); r != nil {
		batch.put(r)
		b.built[key] = true
	} else if b.built[key] {
		batch.remove(prefixes[AddressType] + PodUID(key.Cluster, key.Name))
		delete(b.built, key)
	}
}

// build returns a pod's resource, or nil if it must not be published.
func (b *podBuilder) build(key registry.Key, memberships map[registry.Name]membership) *Resource {
	defer b.warnings.finish(key)
	o := b.scope.config.Registry.Get(key)
	if o == nil || !b.scope.reachable(key.Cluster) {
		b.policies.leave(key)
		return nil
	}
	pod := o.Value.(*registry.Pod)
	l := o.Labels
	w := b.scope.workload(key.Cluster, "/Pod/"+key.Name.String())
	if b.scope.local(key.Cluster) && !pod.HostNetwork {
		var known bool
		w.AuthorizationPolicies, known = b.policies.join(o)
		if !known {
			return nil
		}
		if g := b.policies.ofPod[key]; g != nil && g.unchecked {
			b.warnings.add(o, "its policies with a selector exceed %d KiB, so a new one may leave open connections open",
				maxStableBytes>>10)
		}
	}
	w.Name = key.Name.Name
	w.Namespace = key.Namespace
	w.ServiceAccount = pod.Account
	w.Node = pod.Node
	if UsesHBONE(o) {
		w.TunnelProtocol = istioworkload.TunnelProtocol_HBONE
	}
	w.NativeTunnel = nativeTunnel(o)
	w.WorkloadName = cmp.Or(pod.OwnerName, w.Name)
	w.WorkloadType = istioworkload.WorkloadType_POD
	switch pod.OwnerKind {
	case "Deployment":
		w.WorkloadType = istioworkload.WorkloadType_DEPLOYMENT
	case "Job":
		w.WorkloadType = istioworkload.WorkloadType_JOB
	}
	w.CanonicalName = cmp.Or(l["service.istio.io/canonical-name"], l["app.kubernetes.io/name"], l["app"],
		w.WorkloadName)
	w.CanonicalRevision = cmp.Or(l["service.istio.io/canonical-revision"], l["app.kubernetes.io/version"], l["version"],
		"latest")
	w.Addresses = collect.Map(pod.Addresses, netip.Addr.AsSlice)
	if !pod.Ready {
		w.Status = istioworkload.WorkloadStatus_UNHEALTHY
	}
	if pod.HostNetwork || slices.ContainsFunc(pod.Addresses, func(a netip.Addr) bool { return !b.claims.keeps(o, a) }) {
		w.NetworkMode = istioworkload.NetworkMode_HOST_NETWORK // ztunnel does not look such a workload up by address
	}
	if node := b.scope.clusterObject(key.Cluster, registry.Nodes, pod.Node); node != nil {
		w.Locality = &istioworkload.Locality{
			Region: node.Labels["topology.kubernetes.io/region"], Zone: node.Labels["topology.kubernetes.io/zone"],
			Subzone: node.Labels["topology.istio.io/subzone"],
		}
	}
	var salt string
	isWaypoint := false
	for _, name := range slices.SortedFunc(maps.Keys(memberships), registry.Name.Compare) {
		m := memberships[name]
		b.scope.join(w, name, m)
		salt += m.salt(name)
		isWaypoint = isWaypoint || m.waypoint
	}
	b.setWaypoint(w, o, isWaypoint)
	return workloadResource(w, salt)
}

// setWaypoint sets the waypoint for connections to a pod's address or, if it is a waypoint itself, how ztunnel hands
// connections to it.
func (b *podBuilder) setWaypoint(w *istioworkload.Workload, o *registry.Object, isWaypoint bool) {
	if g := policy.GatewayOf(o.Labels); g != nil {
		own := b.gateways.waypointNamed(o.Cluster, registry.Name{Namespace: o.Namespace, Name: g.Name})
		if own.gateway != nil && own.binding != nil {
			w.ApplicationTunnel = &istioworkload.ApplicationTunnel{Protocol: own.binding.protocol, Port: own.binding.port}
		}
		isWaypoint = isWaypoint || g.Waypoint || own.gateway != nil
	}
	if u, ok := b.waypoints.waypointFor(o, forWorkloads); ok && !isWaypoint && u.pod != o.Key {
		w.Waypoint = b.waypoints.required(u, sameNetwork)
	}
}
