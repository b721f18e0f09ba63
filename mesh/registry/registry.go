// Package registry holds the services, endpoints and pods of several clusters and of files, and the objects that
// configure their clients. Secure naming, Envoy's endpoints and ztunnel's workloads are all derived from it.
//
// An invalid object keeps its last valid version, or else closes its targets (see Kind.Close). Each namespace of a
// cluster has a quota for each kind.
package registry

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/naming"
)

// Files is the name of the cluster that files form. Its services are local to every cluster.
const Files = naming.Files

// Registry is safe for concurrent use.
type Registry struct {
	clusters []string
	*store
}

// store is what a Registry shares with the results of SeenFrom.
type store struct {
	kinds  []*Kind
	naming func(cluster string) *naming.Cluster // may be nil
	exempt []string                             // namespaces without a quota

	mu       sync.RWMutex                  // guards the rest
	objects  map[part]map[Name]*Object     // the versions in effect; a part is absent until it has been listed
	pods     map[string]*podSet            // by cluster; the pods of the others are in objects
	invalid  map[Key]*Object               // the newest versions that are invalid
	restored map[Key]*Object               // from Restore, until their kind is listed
	slices   multimap[Key, *Object]        // by Service
	byPod    multimap[hash, *Object]       // the slices that name each pod, or list its address without it
	holders  multimap[netip.Addr, *Object] // the pods and Services in objects, by address
	watches  map[*Watch]bool
	version  uint64 // counts changes
}

// builtIn are the kinds that every API server has.
var builtIn = []*Kind{Pods, Services, Slices, Namespaces, Nodes}

// part identifies the objects of one kind in one cluster, which one watch supplies.
type part struct {
	cluster string
	kind    *Kind
}

// New returns an empty registry of the built-in kinds and the given ones.
func New(clusters []string, kinds ...*Kind) *Registry {
	return &Registry{clusters, &store{
		kinds:   slices.Concat(builtIn, []*Kind{ServiceEntries, WorkloadEntries}, kinds),
		objects: map[part]map[Name]*Object{}, invalid: map[Key]*Object{}, pods: map[string]*podSet{},
		watches: map[*Watch]bool{},
	}}
}

// SeenFrom returns the part of the registry that a cluster's clients use: its own objects and those of the files. It is for
// reading and watching only.
func (r *Registry) SeenFrom(cluster string) *Registry {
	other := func(name string) bool { return name != cluster && name != Files }
	return &Registry{slices.DeleteFunc(slices.Clone(r.clusters), other), r.store}
}

// has reports whether an object is in one of the clusters that this registry covers.
func (r *Registry) has(o *Object) bool { return slices.Contains(r.clusters, o.Cluster) }

// Exempt frees namespaces from the quota: those whose objects configure the whole mesh. Call it before the sources
// start.
func (r *Registry) Exempt(namespaces ...string) { r.exempt = namespaces }

// Clusters returns the names of the clusters.
func (r *Registry) Clusters() []string { return r.clusters }

// Kinds returns the kinds that a source must supply.
func (r *Registry) Kinds() []*Kind { return r.kinds }

// Replace sets all objects of a kind in a cluster. It must precede Put and Drop.
func (r *Registry) Replace(cluster string, kind *Kind, all []*Object) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replace(cluster, kind, all)
}

// replace is Replace for a caller that holds mu.
func (r *Registry) replace(cluster string, kind *Kind, all []*Object) {
	at := part{cluster, kind}
	r.markListed(at)
	listed := make(map[Name]bool, len(all))
	for _, o := range all {
		listed[o.Name] = true
		r.put(o)
	}
	for name := range r.objects[at] {
		if !listed[name] {
			r.set(Key{cluster, kind, name}, nil)
		}
	}
	replaced := func(k Key) bool { return k.Cluster == cluster && k.Kind == kind }
	maps.DeleteFunc(r.restored, func(k Key, _ *Object) bool { return replaced(k) })
	maps.DeleteFunc(r.invalid, func(k Key, _ *Object) bool { return replaced(k) && !listed[k.Name] })
	if to := r.namingOf(cluster, kind); to != nil {
		named := make([]naming.Object, 0, len(all))
		for _, o := range r.objects[at] {
			if one := o.forNaming(); one != nil {
				named = append(named, one)
			}
		}
		to.Replace(namingKinds[kind], named)
	}
}

// markListed records that a part has been listed. The first time, it wakes the watches, because the registry may now be
// synced.
func (r *Registry) markListed(at part) {
	if r.objects[at] == nil {
		r.objects[at] = map[Name]*Object{}
		for w := range r.watches {
			w.wake()
		}
	}
}

// Put adds or updates an object.
func (r *Registry) Put(o *Object) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.put(o)
	r.updateNaming(o.Key)
}

// Drop removes an object.
func (r *Registry) Drop(key Key) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.invalid, key)
	r.set(key, nil)
	r.updateNaming(key)
}

// put puts a valid object into effect. For an invalid one, it uses the last valid version, or else the object's closed
// form, or else nothing. The caller holds mu.
func (r *Registry) put(o *Object) {
	if len(o.Errors) == 0 {
		delete(r.invalid, o.Key)
		r.set(o.Key, o)
		return
	}
	r.invalid[o.Key] = o
	inEffect := r.lastGood(o)
	if inEffect == nil && o.Closed {
		inEffect = o
	}
	r.set(o.Key, inEffect)
}

// lastGood returns the earlier version that stays in effect instead of an invalid object, or nil.
func (r *Registry) lastGood(o *Object) *Object {
	current := r.objects[part{o.Cluster, o.Kind}][o.Name]
	saved := r.restored[o.Key]
	switch {
	case o.overQuota: // an earlier version would take the memory that the quota denies
	// A recreated object, which has another UID, keeps its predecessor only if it cannot fail closed itself.
	case current != nil && !current.Closed && (current.UID == o.UID || !o.Closed):
		return current
	case saved != nil && saved.UID == o.UID:
		return saved
	}
	return nil
}

// set makes o the version in effect, or removes the object if o is nil. Unless nothing has changed, it updates the
// indexes and tells the watches. The caller holds mu.
func (r *Registry) set(key Key, o *Object) {
	objects := r.objects[part{key.Cluster, key.Kind}]
	before := objects[key.Name]
	if before == o || (before != nil && o != nil && before.same(o)) {
		return
	}
	objects[key.Name] = o
	if o == nil {
		delete(objects, key.Name)
	}
	var services []Name
	switch key.Kind {
	case Services:
		services = []Name{key.Name}
	case Pods:
		services = r.servicesOf(key)
	case Slices:
		services = append(r.index(before, o, false), r.index(o, before, true)...)
	}
	for _, a := range addressesOf(before) {
		r.holders.remove(a, before)
	}
	for _, a := range addressesOf(o) {
		r.holders.add(a, o)
	}
	r.announce(key, services, slices.Concat(addressesOf(before), addressesOf(o)))
}

// announce tells the watches that an object has changed, with the Services and addresses that this affects. It adds the
// Services whose slices list one of the addresses without naming a pod. The caller holds mu.
func (r *Registry) announce(key Key, services []Name, addresses []netip.Addr) {
	r.version++
	for _, a := range addresses {
		for slice := range r.byPod.of(hashOf(a)) {
			if slice.Cluster == key.Cluster {
				services = append(services, Name{slice.Namespace, slice.Value.(*Slice).Service})
			}
		}
	}
	for w := range r.watches {
		w.add(key, services, addresses)
	}
}

// Version returns a number that grows with each change of the objects in effect, in any cluster.
func (r *Registry) Version() uint64 {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.version
}

// same reports whether two versions of an object look the same to consumers.
func (o *Object) same(p *Object) bool {
	return o.UID == p.UID && o.Created.Equal(p.Created) && o.Source == p.Source && maps.Equal(o.Labels, p.Labels) &&
		maps.Equal(o.Annotations, p.Annotations) && reflect.DeepEqual(o.Value, p.Value) &&
		reflect.DeepEqual(o.named, p.named) && o.Closed == p.Closed && slices.Equal(o.Warnings, p.Warnings)
}

// Synced reports whether every kind of every cluster has been listed. Nothing may be published before.
func (r *Registry) Synced() bool { return len(r.Unsynced()) == 0 }

// Unsynced returns the clusters of which some kind has not been listed.
func (r *Registry) Unsynced() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return collect.Filter(r.clusters, func(cluster string) bool {
		return slices.ContainsFunc(r.kinds, func(k *Kind) bool { return r.objects[part{cluster, k}] == nil })
	})
}

// Get returns an object, or nil. For a cluster's pod, each call returns a new Object.
func (r *Registry) Get(key Key) *Object {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.get(key)
}

func (r *Registry) get(key Key) *Object {
	if s := r.pods[key.Cluster]; s != nil && key.Kind == Pods {
		return s.object(s.get(key.Name))
	}
	return r.objects[part{key.Cluster, key.Kind}][key.Name]
}

// List returns the objects of a kind in all clusters, sorted by name and then in the order of the clusters.
func (r *Registry) List(kind *Kind) (all []*Object) {
	r.mu.RLock()
	for _, cluster := range r.clusters {
		all = slices.AppendSeq(all, maps.Values(r.objects[part{cluster, kind}]))
		if s := r.pods[cluster]; s != nil && kind == Pods {
			for _, p := range s.all() {
				all = append(all, s.object(p))
			}
		}
	}
	r.mu.RUnlock()
	slices.SortStableFunc(all, func(x, y *Object) int { return x.Name.Compare(y.Name) })
	return all
}

// Compare orders by namespace, then name.
func (n Name) Compare(o Name) int {
	return cmp.Or(strings.Compare(n.Namespace, o.Namespace), strings.Compare(n.Name, o.Name))
}

// Instance is a Service in one cluster.
type Instance struct {
	*Object
	*Service
	// Endpoints are in the order of their slices' names.
	Endpoints []Endpoint
}

// Endpoint is a backend of an Instance.
type Endpoint struct {
	*SliceEndpoint
	// Slice has the ports, in its Value. It is an EndpointSlice, or a WorkloadEntry in a result of EndpointOf.
	Slice *Object
	// Owner is its pod; nil if it has none, or if that has not been seen.
	Owner *Object
	// Listed is its pod by the rules of naming.Slice.Endpoints, or nil. It may be in another namespace, so nothing
	// about that pod may depend on the Service.
	Listed *Object
}

// Port returns the endpoint's port for a port of the Service, or 0.
func (e Endpoint) Port(p ServicePort) uint16 {
	if entry := e.Entry(); entry != nil {
		return entry.Workload.port(p)
	}
	return e.Slice.Value.(*Slice).Ports[p.Name]
}

// Service returns a Service in each cluster that has it. A closed one has no endpoints.
func (r *Registry) Service(name Name) (all []Instance) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, cluster := range r.clusters {
		o := r.objects[part{cluster, Services}][name]
		if o == nil {
			continue
		}
		in := Instance{Object: o, Service: o.Value.(*Service)}
		var owned []*Object
		if !o.Closed {
			owned = slices.SortedFunc(r.slices.of(o.Key), func(x, y *Object) int { return x.Name.Compare(y.Name) })
		}
		for _, slice := range owned {
			endpoints := slice.Value.(*Slice).Endpoints
			in.Endpoints = slices.Grow(in.Endpoints, len(endpoints))
			listed := r.listedPods(o, slice)
			for i := range endpoints {
				owner := r.get(Key{cluster, Pods, Name{name.Namespace, endpoints[i].Pod}})
				in.Endpoints = append(in.Endpoints, Endpoint{&endpoints[i], slice, owner, listed[endpoints[i].Address]})
			}
		}
		all = append(all, in)
	}
	return all
}

// Status describes an invalid object.
type Status struct {
	Key
	UID      string
	Source   string
	Errors   []policy.Problem
	LastGood bool // an earlier version stays in effect
	Closed   bool // it closes its targets
}

// Invalid returns the objects whose newest version is invalid, sorted by name.
func (r *Registry) Invalid() (all []Status) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for key, o := range r.invalid {
		s := Status{Key: key, UID: o.UID, Source: o.Source, Errors: o.Errors}
		if current := r.get(key); current != nil {
			s.LastGood = !current.Closed
			s.Closed = current.Closed
		}
		all = append(all, s)
	}
	for _, s := range r.pods {
		all = append(all, s.overQuota()...)
	}
	slices.SortFunc(all, func(x, y Status) int {
		return cmp.Or(x.Name.Compare(y.Name), strings.Compare(x.Kind.Kind, y.Kind.Kind),
			strings.Compare(x.Cluster, y.Cluster))
	})
	return all
}

// Warned returns the valid objects that have warnings, in no order.
func (r *Registry) Warned() (all []*Object) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for at, objects := range r.objects {
		if !at.kind.custom() {
			continue // they have none, and are many
		}
		for _, o := range objects {
			if len(o.Warnings) > 0 && r.invalid[o.Key] == nil {
				all = append(all, o)
			}
		}
	}
	return all
}

// Backend is a port of a pod behind a Service of its namespace.
type Backend struct {
	Service Name
	Pod     string
	Port    uint16
}

// Backends returns the ports of the instance's pods that are in a cluster.
func (i Instance) Backends(cluster string) (all []Backend) {
	for _, e := range i.Endpoints {
		if e.Owner == nil || e.Owner.Kind != Pods || e.Owner.Cluster != cluster {
			continue
		}
		for _, p := range i.Ports {
			if port := e.Port(p); port != 0 {
				all = append(all, Backend{i.Object.Name, e.Owner.Name.Name, port})
			}
		}
	}
	return all
}
