// Package attach computes which policies apply to which workload. It takes objects from their sources and maintains one
// policy set per subscribed workload, recomputing only the sets that a change affects.
//
// An invalid object never widens access: its last valid version stays in effect, and if it has none, all traffic to its
// target is denied. The package uses no files, network or clock.
package attach

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/policy"
)

// Attacher maintains the policy sets. It is safe for concurrent use. One lock covers the sets of all namespaces, so a
// large update in one namespace delays the updates of the others.
type Attacher struct {
	mu          sync.Mutex
	mesh        policy.Mesh
	generation  uint64
	waiting     map[string]bool       // sources that have not synced yet
	entries     map[policy.Ref]*entry // all objects
	objectIndex objectIndex           // of entries
	followed    map[string]*node      // the subscribed workloads, by keyOf
	index       *workloadIndex        // of followed
	touched     uint64                // counts recomputed sets
	peers       notify.Signal         // see PeersChanged
	resolver    Resolver              // may be nil
	limits      *limits               // nil unless Limit was called
}

// New returns an empty Attacher. Sets are nil until every source is ready, so that "not loaded yet" is never mistaken
// for "no policies".
func New(mesh policy.Mesh, sources ...string) *Attacher {
	a := &Attacher{mesh: withDefaults(mesh), waiting: make(map[string]bool), entries: make(map[policy.Ref]*entry),
		objectIndex: make(objectIndex),
		followed:    make(map[string]*node), index: newWorkloadIndex()}
	for _, s := range sources {
		a.waiting[s] = true
	}
	return a
}

// DefaultRoot is Istio's root namespace.
const DefaultRoot = "istio-system"

func withDefaults(m policy.Mesh) policy.Mesh {
	m.RootNamespace = cmp.Or(m.RootNamespace, DefaultRoot)
	m.Paths = cmp.Or(m.Paths, policy.PathBase)
	return m
}

// Put adds or updates one of a source's objects.
func (a *Attacher) Put(source string, o policy.Object) { a.Change(source, []policy.Object{o}, nil) }

// Change adds and removes several of a source's objects atomically.
func (a *Attacher) Change(source string, put []policy.Object, gone []policy.Ref) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.change(source, put, gone)
}

// change is Change for a caller that holds mu.
func (a *Attacher) change(source string, put []policy.Object, gone []policy.Ref) {
	var changes []change
	for _, o := range put {
		if c, ok := a.take(source, o); ok {
			changes = append(changes, c)
		}
	}
	for _, ref := range gone {
		if c, ok := a.forget(source, ref); ok {
			changes = append(changes, c)
		}
	}
	a.apply(changes)
}

// Replace replaces all of a source's objects and marks it ready. Of two objects with the same name, the first is used
// and gets a warning.
func (a *Attacher) Replace(source string, objects []policy.Object) {
	a.mu.Lock()
	defer a.mu.Unlock()
	objects, has := once(objects)
	var gone []policy.Ref
	for ref, e := range a.entries {
		if _, stays := has[ref]; !stays && e.by[source] != nil {
			gone = append(gone, ref)
		}
	}
	a.change(source, objects, gone)
	a.ready(source)
}

// once keeps the first object of each name, and gives it a warning if there are more. It also returns the position of
// each name in the result.
func once(objects []policy.Object) ([]policy.Object, map[policy.Ref]int) {
	has := make(map[policy.Ref]int, len(objects))
	out := make([]policy.Object, 0, len(objects))
	for _, o := range objects {
		i, twice := has[o.Ref]
		if !twice {
			has[o.Ref] = len(out)
			out = append(out, o)
			continue
		}
		first := &out[i]
		first.Warnings = append(slices.Clip(first.Warnings), policy.Problem{Field: "metadata.name", Message: fmt.Sprintf(
			"duplicate object name; using the one from %s, not the one from %s", first.Source, o.Source)})
	}
	return out, has
}

// Ready marks a source as synced.
func (a *Attacher) Ready(source string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ready(source)
}

// ready is Ready for a caller that holds mu. When the last source is ready, it computes all sets.
func (a *Attacher) ready(source string) {
	if !a.waiting[source] {
		return
	}
	delete(a.waiting, source)
	if len(a.waiting) == 0 {
		a.all()
	}
}

// Known reports whether all sources are ready.
func (a *Attacher) Known() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.waiting) == 0
}

// SetMesh sets the mesh-wide settings. If they differ, it reindexes all objects and recomputes all sets.
func (a *Attacher) SetMesh(mesh policy.Mesh) {
	a.mu.Lock()
	defer a.mu.Unlock()
	mesh = withDefaults(mesh)
	if reflect.DeepEqual(mesh, a.mesh) {
		return
	}
	a.mesh = mesh
	a.shareMesh()
	a.objectIndex = make(objectIndex) // the root namespace may have changed
	for _, e := range a.entries {
		if !e.now.resolved() {
			a.objectIndex.add(e, filed(e.now.object, mesh.RootNamespace))
			before := e.now
			e.now.auth = partOf(before.object, &mesh).auth // the trust domains may have changed
			if a.limits != nil {
				a.limits.weigh(before, e.now, &mesh)
			}
		}
	}
	a.all()
}

// Generation grows with each change of any object.
func (a *Attacher) Generation() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.generation
}

// Touched returns how many sets have been recomputed.
func (a *Attacher) Touched() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.touched
}

// Objects returns the last valid version of each object. Those that never had one are returned with their errors.
func (a *Attacher) Objects() []policy.Object {
	a.mu.Lock()
	defer a.mu.Unlock()
	out := make([]policy.Object, 0, len(a.entries))
	for _, e := range a.sorted() {
		out = append(out, *e.now.object)
	}
	return out
}
