package percluster

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// Source describes a supplier of objects, such as a cluster's watch or the files. A source that Config.Sources does not
// list has no cluster, and is not waited for.
type Source struct {
	Name string
	// Cluster is empty if the objects belong to every cluster.
	Cluster string
	// Namespaces marks a source that has only the defaults of its cluster's Namespaces.
	Namespaces bool
}

// Config configures Attachers.
type Config struct {
	Mesh     policy.Mesh
	Sources  []Source
	Resolver func() attach.Resolver // returns an unused one
	// Isolated keeps workloads from inheriting other clusters' restrictions.
	Isolated bool
}

// Attachers holds the policies of each cluster, in one attach.Attacher for each that has the objects of its sources.
// It is safe for concurrent use, but one source's changes must not overlap.
type Attachers struct {
	mesh    atomic.Value                // policy.Mesh
	all     *attach.Attacher            // the attacher with the objects of all sources
	own     map[string]*attach.Attacher // by cluster; empty unless there are several
	sources map[string]Source
	// feeds has the attachers that each source's objects go to. The entry "" lists every attacher, and serves the
	// sources that have no entry.
	feeds    map[string][]*attach.Attacher
	isolated bool
	peers    notify.Signal

	mu            sync.Mutex                   // guards the rest
	waiting       map[string]bool              // the sources that have not synced, if there are several clusters
	closed        map[string]map[string]string // reasons by namespace, then source
	annotated     map[[2]string]bool           // the Namespaces that set defaults, by cluster and name
	subscriptions map[*subscription]bool       // empty unless there are several clusters
}

// Of returns Attachers in which every cluster has the policies of one Attacher.
func Of(a *attach.Attacher) *Attachers {
	return &Attachers{
		all: a, feeds: map[string][]*attach.Attacher{"": {a}}, closed: map[string]map[string]string{},
		own: map[string]*attach.Attacher{}, sources: map[string]Source{}, waiting: map[string]bool{},
		annotated: map[[2]string]bool{}, subscriptions: map[*subscription]bool{},
	}
}

// New returns empty Attachers. A cluster's sets are nil until the sources that they depend on are ready.
func New(c Config) *Attachers {
	var names []string
	hasPolicies := map[string]bool{}
	for _, s := range c.Sources {
		if names = append(names, s.Name); s.Cluster != "" {
			hasPolicies[s.Cluster] = hasPolicies[s.Cluster] || !s.Namespaces
		}
	}
	v := Of(attach.NewResolving(c.Resolver(), c.Mesh, names...))
	v.mesh.Store(c.Mesh)
	if len(hasPolicies) < 2 {
		return v
	}
	v.isolated = c.Isolated
	for _, s := range c.Sources {
		v.sources[s.Name] = s
		v.waiting[s.Name] = true
		v.feeds[s.Name] = []*attach.Attacher{v.all}
	}
	for cluster, has := range hasPolicies {
		names = nil
		for _, s := range c.Sources {
			inherited := !has && !s.Namespaces // a cluster without a source of policies uses those of all others
			if s.Cluster == "" || s.Cluster == cluster || inherited {
				names = append(names, s.Name)
			}
		}
		v.own[cluster] = attach.NewResolving(c.Resolver(), c.Mesh, names...)
		for _, name := range append(names, "") {
			v.feeds[name] = slices.Insert(v.feeds[name], 0, v.own[cluster])
		}
	}
	return v
}

// All returns the Attacher that has the objects of all clusters.
func (v *Attachers) All() *attach.Attacher { return v.all }

// Clusters returns the clusters that have policies of their own, sorted. There are none unless there are several.
func (v *Attachers) Clusters() []string { return slices.Sorted(maps.Keys(v.own)) }

// Isolated reports whether there are several clusters, and none inherits from another.
func (v *Attachers) Isolated() bool { return v.isolated }

// Inherits reports whether there are several clusters, whose workloads inherit each other's restrictions.
func (v *Attachers) Inherits() bool { return len(v.own) > 0 && !v.isolated }

// Owns reports whether a source's objects are among a cluster's own.
func (v *Attachers) Owns(cluster, source string) bool {
	return slices.Contains(v.fedBy(source), cmp.Or(v.own[cluster], v.all))
}

// fedBy returns the attachers that get a source's objects.
func (v *Attachers) fedBy(source string) []*attach.Attacher {
	if some := v.feeds[source]; some != nil {
		return some
	}
	return v.feeds[""]
}

// Put adds or updates one of a source's objects.
func (v *Attachers) Put(source string, o policy.Object) { v.Change(source, []policy.Object{o}, nil) }

// Drop removes one of a source's objects.
func (v *Attachers) Drop(source string, ref policy.Ref) { v.Change(source, nil, []policy.Ref{ref}) }

// Change adds and removes several of a source's objects atomically.
func (v *Attachers) Change(source string, put []policy.Object, gone []policy.Ref) {
	defer v.relayPeers()()
	for _, a := range v.fedBy(source) {
		a.Change(source, put, gone)
	}
	for _, o := range put {
		v.annotate(source, o.Ref, true)
	}
	for _, ref := range gone {
		v.annotate(source, ref, false)
	}
}

// annotate records whether a Namespace sets defaults. A workload's set cannot show that, because the Namespace's
// defaults may equal the server's.
func (v *Attachers) annotate(source string, ref policy.Ref, annotated bool) {
	if ref.Kind != linkerd.KindNamespace || !v.Inherits() {
		return
	}
	key := [2]string{v.sources[source].Cluster, ref.Name}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.annotated[key] == annotated {
		return
	}
	v.annotated[key] = true
	if !annotated {
		delete(v.annotated, key)
	}
	for s := range v.subscriptions {
		if s.workload.Namespace == ref.Name {
			s.announce()
		}
	}
}

// relayPeers returns a function that signals PeersChanged if any Attacher has done so meanwhile.
func (v *Attachers) relayPeers() func() {
	signals := collect.Map(v.feeds[""], (*attach.Attacher).PeersChanged)
	return func() {
		for _, changed := range signals {
			select {
			case <-changed:
				v.peers.Notify()
			default:
			}
		}
	}
}

// Ready marks a source as synced.
func (v *Attachers) Ready(source string) {
	defer v.relayPeers()()
	for _, a := range v.fedBy(source) {
		a.Ready(source)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.waiting[source] {
		return
	}
	delete(v.waiting, source)
	if len(v.waiting) == 0 {
		v.peers.Notify()
		for s := range v.subscriptions {
			s.announce()
		}
	}
}

// Lost lets other clusters inherit from a source's stored objects until it syncs. Its own workloads still wait.
func (v *Attachers) Lost(source string) {
	if v.Inherits() && v.sources[source].Cluster != "" {
		defer v.relayPeers()()
		v.all.Ready(source)
	}
}

// Known reports whether a cluster's workloads get policies. For "" or an unwatched cluster, all sources must be ready.
func (v *Attachers) Known(cluster string) bool {
	if own := v.own[cluster]; own != nil {
		return own.Known() && (v.isolated || v.all.Known())
	}
	v.mu.Lock()
	waiting := len(v.waiting)
	v.mu.Unlock()
	return waiting == 0 && v.all.Known()
}

// SetMesh sets the mesh-wide settings.
func (v *Attachers) SetMesh(mesh policy.Mesh) {
	v.mesh.Store(mesh)
	defer v.relayPeers()()
	for _, a := range v.feeds[""] {
		a.SetMesh(mesh)
	}
}

// Mesh returns the mesh-wide settings. PeersChanged reports their changes.
func (v *Attachers) Mesh() policy.Mesh {
	mesh, _ := v.mesh.Load().(policy.Mesh)
	return mesh
}

// Limit turns on the limits of attach.Attacher.Limit in every attacher.
func (v *Attachers) Limit() {
	for _, a := range v.feeds[""] {
		a.Limit()
	}
}

// CloseNamespace denies all traffic to a namespace wherever a source's objects apply. An empty reason ends that. Calls
// must not overlap.
func (v *Attachers) CloseNamespace(source, namespace, why string) {
	v.mu.Lock()
	if why == "" {
		collect.DeleteFrom(v.closed, namespace, source)
	} else {
		v.closed[namespace] = collect.Put(v.closed[namespace], source, why)
	}
	reasons := maps.Clone(v.closed[namespace])
	v.mu.Unlock()
	defer v.relayPeers()()
	for _, a := range v.fedBy(source) {
		why := ""
		for other, reason := range reasons {
			if slices.Contains(v.fedBy(other), a) {
				why = reason
			}
		}
		a.CloseNamespace(namespace, why)
	}
}

// Peer returns a workload's mTLS modes, without subscribing to it.
func (v *Attachers) Peer(w policy.Workload) policy.PeerModes {
	own := v.own[w.Cluster]
	switch {
	case own == nil:
		return v.all.Peer(w)
	case v.isolated:
		return own.Peer(w)
	}
	return new(Outcome).peer(own.Peer(w), v.all.Peer(w))
}

// PeersChanged returns a channel that is closed when the results of Peer or Known may have changed.
func (v *Attachers) PeersChanged() <-chan struct{} {
	if len(v.own) == 0 {
		return v.all.PeersChanged()
	}
	return v.peers.Next()
}
