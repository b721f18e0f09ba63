package registry

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/trust/naming"
)

// This file passes the registry's objects on to secure naming (trust/naming), which works out the identities that may
// serve each service. Object.named holds an object in the form that secure naming takes.

// Istio's kinds that describe workloads outside Kubernetes, and their services.
var (
	ServiceEntries = &Kind{
		Group: "networking.istio.io", Kind: "ServiceEntry", Resource: "serviceentries",
		Versions: []string{"v1", "v1beta1"}, Parse: parseServiceEntry,
	}
	WorkloadEntries = &Kind{
		Group: "networking.istio.io", Kind: "WorkloadEntry", Resource: "workloadentries",
		Versions: []string{"v1", "v1beta1"}, Parse: parseWorkloadEntry,
	}
)

var namingKinds = map[*Kind]naming.Kind{
	Pods: naming.KindPod, Services: naming.KindService, Slices: naming.KindSlice, ServiceEntries: naming.KindEntry,
	WorkloadEntries: naming.KindWorkload,
}

// FeedNaming passes each cluster's objects on to secure naming, before consumers see them. Call it before the sources
// start.
func (r *Registry) FeedNaming(cluster func(name string) *naming.Cluster) { r.naming = cluster }

// namingOf returns the receiver in secure naming for a cluster's objects of a kind. It returns nil if secure naming
// does not read the kind, or FeedNaming was not called.
func (r *Registry) namingOf(cluster string, kind *Kind) *naming.Cluster {
	if _, ok := namingKinds[kind]; !ok || r.naming == nil {
		return nil
	}
	return r.naming(cluster)
}

// forNaming returns an object in the form that secure naming takes, or nil. For a slice, it rebuilds what compactNaming
// has dropped. o may be nil.
func (o *Object) forNaming() naming.Object {
	if o == nil {
		return nil
	}
	s, ok := o.Value.(*Slice)
	if !ok || s.uids == nil {
		return o.named
	}
	named := &naming.Slice{
		Namespace: o.Namespace, Name: o.Name.Name, Service: s.Service, Pods: make([]naming.PodRef, len(s.uids)),
	}
	for i, uid := range s.uids {
		named.Pods[i] = naming.PodRef{Name: s.Endpoints[i].Pod, UID: uid}
	}
	return named
}

// compactNaming saves memory for an EndpointSlice. Its form for secure naming usually lists the same pods as its
// endpoints. If so, that form is dropped, and only the pods' UIDs are kept.
func (o *Object) compactNaming() {
	s, _ := o.Value.(*Slice)
	named, _ := o.named.(*naming.Slice)
	same := func(e SliceEndpoint, p naming.PodRef) bool { return e.Pod == p.Name && p.Namespace == "" }
	if s == nil || named == nil || !slices.EqualFunc(s.Endpoints, named.Pods, same) {
		return
	}
	o.named = nil
	s.uids = make([]naming.UID, len(named.Pods))
	for i, p := range named.Pods {
		s.uids[i] = p.UID
	}
}

// HasSelector reports whether the instance is a Service whose endpoints Kubernetes selects.
func (i Instance) HasSelector() bool {
	named, _ := i.named.(*naming.Service)
	return named == nil || named.Selector != ""
}

// listedPods returns the values of Endpoint.Listed by address, for a slice of a Service without a selector. An endpoint
// stands for a pod that has its address in two cases: the endpoint has no targetRef and the pod is in the slice's
// namespace and not on the host network, or its targetRef has the pod's namespace, name and UID. The caller holds mu.
func (r *Registry) listedPods(service, slice *Object) map[netip.Addr]*Object {
	named, _ := slice.named.(*naming.Slice)
	if named == nil || (Instance{Object: service}).HasSelector() {
		return nil
	}
	pods := map[netip.Addr]*Object{}
	for _, e := range named.Endpoints {
		for _, o := range r.holdersOf(e.Address) {
			pod, _ := o.Value.(*Pod)
			if pod == nil || o.Cluster != slice.Cluster {
				continue
			}
			byAddress := e.Pod.Name == "" && o.Namespace == slice.Namespace && !pod.HostNetwork
			ref := naming.PodRef{Namespace: o.Namespace, Name: o.Name.Name, UID: naming.UIDOf(o.UID)}
			byRef := ref.UID != 0 && e.Pod == ref
			// A pod that is being deleted may still show an address that a newer one has got.
			if best := pods[e.Address]; (byAddress || byRef) && (best == nil || isNewer(o, best)) {
				pods[e.Address] = o
			}
		}
	}
	return pods
}

func isNewer(x, y *Object) bool {
	return cmp.Or(x.Created.Compare(y.Created), x.Name.Compare(y.Name)) > 0
}

// updateNaming passes on the version of an object that is in effect. The caller holds mu.
func (r *Registry) updateNaming(key Key) {
	to := r.namingOf(key.Cluster, key.Kind)
	if to == nil {
		return
	}
	if named := r.objects[part{key.Cluster, key.Kind}][key.Name].forNaming(); named != nil {
		to.Put(named)
	} else {
		to.Drop(naming.Key{Kind: namingKinds[key.Kind], Namespace: key.Namespace, Name: key.Name.Name})
	}
}
