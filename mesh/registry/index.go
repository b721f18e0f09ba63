package registry

import (
	"hash/maphash"
	"maps"
	"net/netip"
	"slices"
)

// This file finds slices by their Service and their pods, and pods and Services by their addresses.

// index adds a slice to the indexes or removes it, and returns the name of its Service. It also announces a change of
// each pod that the slice names, unless other has the same endpoint at the same position. other is the version of the
// slice that o replaces or is replaced by. Both may be nil. The caller holds mu.
func (r *Registry) index(o, other *Object, add bool) []Name {
	if o == nil {
		return nil
	}
	slice := o.Value.(*Slice)
	service := Key{o.Cluster, Services, Name{o.Namespace, slice.Service}}
	if add {
		r.slices.add(service, o)
	} else {
		r.slices.remove(service, o)
	}
	var alike []SliceEndpoint // other's endpoints, if the two versions differ in nothing else
	if other != nil && maps.Equal(o.Labels, other.Labels) {
		if v := other.Value.(*Slice); v.Service == slice.Service && maps.Equal(v.Ports, slice.Ports) {
			alike = v.Endpoints
		}
	}
	for i, e := range slice.Endpoints {
		pod := Key{o.Cluster, Pods, Name{o.Namespace, e.Pod}}
		by := hashOf(pod)
		if e.Pod == "" {
			by = hashOf(e.Address)
		}
		if add {
			r.byPod.add(by, o)
		} else {
			r.byPod.remove(by, o)
		}
		if e.Pod != "" && (i >= len(alike) || alike[i] != e) {
			r.announce(pod, nil, nil)
		}
	}
	return []Name{service.Name}
}

// hash replaces a larger key in the indexes that have an entry for each pod, to save memory. Different keys may
// collide, so a lookup can return extra values.
type hash uint64

var hashSeed = maphash.MakeSeed()

func hashOf[K comparable](key K) hash { return hash(maphash.Comparable(hashSeed, key)) }

// ServicesOf returns the Services whose slices name a pod, in no order.
func (r *Registry) ServicesOf(pod Key) []Name {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.servicesOf(pod)
}

// servicesOf is ServicesOf for a caller that holds mu.
func (r *Registry) servicesOf(pod Key) (all []Name) {
	for slice := range r.byPod.of(hashOf(Key{pod.Cluster, Pods, pod.Name})) {
		if slice.Cluster == pod.Cluster && slice.Namespace == pod.Namespace {
			all = append(all, Name{pod.Namespace, slice.Value.(*Slice).Service})
		}
	}
	slices.SortFunc(all, Name.Compare)
	return slices.Compact(all)
}

// addressesOf returns the addresses of a pod or a Service. o may be nil.
func addressesOf(o *Object) []netip.Addr {
	if o == nil {
		return nil
	}
	switch v := o.Value.(type) {
	case *Pod:
		return v.Addresses
	case *Service:
		return v.Addresses
	}
	return nil
}

// Holders returns the pods and Services that have an address, in all clusters and in no order.
func (r *Registry) Holders(a netip.Addr) []*Object {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.holdersOf(a)
}

// holdersOf is Holders for a caller that holds mu.
func (r *Registry) holdersOf(a netip.Addr) []*Object {
	all := slices.DeleteFunc(slices.Collect(r.holders.of(a)), func(o *Object) bool { return !r.has(o) })
	for _, s := range r.podSets() {
		for p := range s.at.of(hashOf(a)) {
			if slices.Contains(p.Addresses, a) {
				all = append(all, s.object(p))
			}
		}
	}
	return all
}

// podSets returns the pods of the clusters that have been listed. The caller holds mu.
func (r *Registry) podSets() (all []*podSet) {
	for _, cluster := range r.clusters {
		if s := r.pods[cluster]; s != nil {
			all = append(all, s)
		}
	}
	return all
}

// ServicesAt returns the Services among the Holders of an address.
func (r *Registry) ServicesAt(a netip.Addr) (all []*Object) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for o := range r.holders.of(a) {
		if o.Kind == Services && r.has(o) {
			all = append(all, o)
		}
	}
	return all
}

// Addresses returns the addresses that have Holders, in no order. Some may repeat. After SeenFrom, the result may
// include addresses whose holders are all in other clusters.
func (r *Registry) Addresses() []netip.Addr {
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := slices.Collect(maps.Keys(r.holders.first))
	for _, s := range r.podSets() {
		for _, p := range s.all() {
			all = append(all, p.Addresses...)
		}
	}
	return all
}
