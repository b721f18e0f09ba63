package control

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
)

// kumaDeriver compiles Kuma's objects into the external destinations of one cluster.
type kumaDeriver struct {
	settings     *Settings
	objects      *clusterObjects
	startup      *startup
	isolated     bool // policy.isolateClusters
	trustDomains func() []string
	// watch has the changes of all clusters, from which this one inherits. It is nil unless Kuma's objects are read,
	// and objects has only one of several clusters.
	watch *registry.Watch

	compiled atomic.Pointer[kuma.Mesh] // nil before the first compilation
	domains  []string                  // the trust domains at the last compilation; owned by derive
	unsynced int                       // how many clusters had not synced then; owned by derive
}

// hasInherited reports whether the cluster has the objects that it inherits from other clusters: either all clusters
// have synced, or the wait for them is over and their objects were restored from GoodFile. Isolated clusters need no
// restored objects.
func (k *kumaDeriver) hasInherited() bool {
	if k.watch == nil || k.objects.allClusters.Synced() {
		return true
	}
	return !k.startup.waiting() && (k.isolated || k.startup.restored.Load())
}

// derive adds the external destinations to an update, if the changes may affect them.
func (k *kumaDeriver) derive(changes registry.Changes, next update) {
	config := k.settings.config.Kuma
	before := k.compiled.Load()
	if !config.On() {
		return
	}
	in := kuma.Input{Config: config, TrustDomains: k.trustDomains()}
	if k.watch != nil {
		in.Cluster = k.objects.cluster
		in.Isolated = k.isolated
		changes = k.watch.Take()
	}
	all := k.objects.allClusters
	unsynced := len(all.Unsynced())
	sameSettings := before != nil && slices.Equal(in.TrustDomains, k.domains) && unsynced == k.unsynced
	podsChanged := before != nil && before.UsesWorkloads && changes.Has(registry.Pods)
	egressChanged := config.Egress != "" && changes.Services[config.EgressName()]
	if sameSettings && !podsChanged && !egressChanged && !changes.Has(k.settings.kumaKinds()...) {
		return
	}
	for _, kind := range kuma.Kinds {
		in.Objects = slices.Concat(in.Objects, all.Restored(kind), all.List(kind)) // in this order, none is missed
	}
	for _, o := range all.List(kuma.Selectors) {
		scoped := *o
		scoped.Cluster = k.settings.scopeOf(o.Cluster)
		in.Objects = append(in.Objects, &scoped)
	}
	in.Zones = collect.Map(k.settings.config.Clusters, func(one ClusterConfig) string { return one.Name })
	in.Workloads = k.workloads()
	if config.Egress != "" {
		in.Egress = k.egress(config.EgressName())
	}
	compiled := kuma.Compile(in)
	if before != nil {
		for _, d := range before.Destinations {
			next[d.Name] = nil
		}
	}
	for _, d := range compiled.Destinations {
		next[d.Name] = &mesh.Resource{Destination: d}
	}
	k.domains = in.TrustDomains
	k.unsynced = unsynced
	k.compiled.Store(compiled)
}

// egress describes the egress behind the first port of a Service.
func (k *kumaDeriver) egress(name registry.Name) *mesh.Egress {
	out := &mesh.Egress{Namespace: name.Namespace, ServiceAccount: name.Name}
	for _, in := range k.objects.allClusters.Service(name) {
		if len(in.Ports) == 0 {
			continue
		}
		out.Port = cmp.Or(out.Port, in.Ports[0].Target)
		for _, e := range in.Endpoints {
			port := e.Port(in.Ports[0])
			out.Port = cmp.Or(out.Port, port)
			if e.Ready && port != 0 {
				out.Endpoints = append(out.Endpoints,
					mesh.Endpoint{Address: e.Address.String(), Port: port, Cluster: k.settings.scopeOf(in.Cluster)})
			}
		}
	}
	out.Endpoints = distinct(out.Endpoints)
	return out
}

// workloads returns the pods, named after their controllers. Pods in files all count as having a proxy.
func (k *kumaDeriver) workloads() (all []kuma.Workload) {
	for _, o := range k.objects.allClusters.List(registry.Pods) {
		pod := o.Value.(*registry.Pod)
		all = append(all, kuma.Workload{
			Name: o.Namespace + "/" + cmp.Or(pod.OwnerName, o.Name.Name),
			Client: mesh.Client{Cluster: o.Cluster, Namespace: o.Namespace, ServiceAccount: pod.Account,
				Labels: o.Labels},
			Aliases:   []string{o.Name.Name, pod.OwnerName},
			Unlabeled: o.Cluster != registry.Files && o.Labels[mesh.ProxyLabel] != mesh.ProxyLabelValue,
		})
	}
	return all
}

// warnings returns Kuma's part of the mesh's status. passthrough says that some client has it on.
func (k *kumaDeriver) warnings(passthrough bool) []string {
	m := k.compiled.Load()
	if m == nil {
		return nil
	}
	if k.settings.config.Kuma.Mode != kuma.Report { // only then does the summary name workloads
		return m.Overview(passthrough).Summary()
	}
	return m.Status(k.workloads(), passthrough).Summary()
}
