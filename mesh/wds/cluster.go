package wds

import (
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/registry"
)

// clusterScope reads the registry as the ztunnels of one cluster see it.
type clusterScope struct {
	config  *Config
	cluster string
	domain  string // the trust domain that the resources are built with
}

// home returns the cluster that objects belong to: files are part of every cluster.
func (s *clusterScope) home(cluster string) string {
	if cluster == registry.Files {
		return s.cluster
	}
	return cluster
}

func (s *clusterScope) local(cluster string) bool { return s.home(cluster) == s.cluster }

func (s *clusterScope) network(cluster string) string { return s.config.Networks[s.home(cluster)] }

// visible reports whether the view may use the objects of a cluster.
func (s *clusterScope) visible(cluster string) bool {
	return s.local(cluster) || !s.config.SingleCluster
}

// reachable reports whether clients can dial the pods of a cluster.
func (s *clusterScope) reachable(cluster string) bool {
	return s.visible(cluster) && s.network(cluster) == s.network(s.cluster)
}

// clusterObject returns a Namespace or Node of a cluster or of the files, or nil.
func (s *clusterScope) clusterObject(cluster string, kind *registry.Kind, name string) *registry.Object {
	key := registry.Key{Cluster: s.home(cluster), Kind: kind, Name: registry.Name{Name: name}}
	if o := s.config.Registry.Get(key); o != nil {
		return o
	}
	key.Cluster = registry.Files
	return s.config.Registry.Get(key)
}

// namespace returns the Namespace object of o's namespace, or nil.
func (s *clusterScope) namespace(o *registry.Object) *registry.Object {
	return s.clusterObject(o.Cluster, registry.Namespaces, o.Namespace)
}

// hasLocal reports whether the view's cluster or the files have a Service.
func (s *clusterScope) hasLocal(name registry.Name) bool {
	return s.config.Registry.Get(registry.Key{Cluster: s.cluster, Kind: registry.Services, Name: name}) != nil ||
		s.config.Registry.Get(registry.Key{Cluster: registry.Files, Kind: registry.Services, Name: name}) != nil
}

// instances returns the instances of a Service that the view has, the local ones first, and whether it is GLOBAL.
func (s *clusterScope) instances(name registry.Name) (all []registry.Instance, global bool) {
	var remote []registry.Instance
	global = !s.config.SingleCluster
	for _, in := range s.config.Registry.Service(name) {
		switch isGlobal := s.config.Scopes.Global(s.namespace(in.Object), in.Object); {
		case in.External: // an ExternalName Service is not published
		case s.local(in.Cluster):
			all = append(all, in)
			global = global && isGlobal
		case isGlobal:
			remote = append(remote, in)
		}
	}
	if global {
		all = append(all, remote...)
	}
	return all, global
}

// twinHost returns the hostname of a Service (web.shop.svc.cluster.local), of its twin for a limit (that name plus
// .same-cluster.internal or .same-network.internal), or of one of copyNames (plus .waypoint.internal or
// .canary.internal).
func (s *clusterScope) twinHost(name registry.Name, limit istioworkload.LoadBalancing_Scope) string {
	service, role, isCopy := strings.Cut(name.Name, ":")
	host := service + "." + name.Namespace + ".svc." + s.config.ClusterDomain
	if isCopy {
		return host + "." + role + ".internal"
	}
	if limit == anywhere {
		return host
	}
	return host + ".same-" + strings.ToLower(limit.String()) + ".internal"
}

// workload returns the fields that all workloads of a cluster have.
func (s *clusterScope) workload(cluster, path string) *istioworkload.Workload {
	return &istioworkload.Workload{
		Uid: cluster + "/" + path, ClusterId: s.home(cluster), Network: s.network(cluster), TrustDomain: s.domain,
	}
}

// join lists a Service and its twins in a workload.
func (s *clusterScope) join(w *istioworkload.Workload, name registry.Name, m membership) {
	list := &istioworkload.PortList{}
	for _, p := range m.ports {
		list.Ports = append(list.Ports, &istioworkload.Port{ServicePort: uint32(p[0]), TargetPort: uint32(p[1])})
	}
	w.Services = collect.Put(w.Services, name.Namespace+"/"+s.twinHost(name, anywhere), list)
	if m.waypoint {
		if w.Network == s.network(s.cluster) {
			w.Services[name.Namespace+"/"+s.twinHost(name, sameNetwork)] = list
		}
		if !s.config.SingleCluster && s.local(w.ClusterId) {
			w.Services[name.Namespace+"/"+s.twinHost(name, sameCluster)] = list
		}
	}
}

// waitsForClusters reports whether the view must not be published yet because of unsynced remote clusters.
func (s *clusterScope) waitsForClusters(unsynced []string) bool {
	timedOut := !s.config.WaitUntil.IsZero() && !time.Now().Before(s.config.WaitUntil)
	return len(unsynced) > 0 && !s.config.SingleCluster && !timedOut
}
