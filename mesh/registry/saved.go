package registry

import (
	"cmp"
	"encoding/json"
	"slices"
)

// Saved is the valid version of an object whose kind has Persist set.
type Saved struct {
	Cluster   string          `json:"cluster"`
	Kind      string          `json:"kind"`
	Namespace string          `json:"namespace,omitempty"`
	Source    string          `json:"source,omitempty"`
	Object    json.RawMessage `json:"object"`
}

// JSONSize estimates the length of its JSON.
func (s Saved) JSONSize() int {
	return 80 + len(s.Cluster) + len(s.Kind) + len(s.Namespace) + len(s.Source) + len(s.Object)
}

// Persistent returns the kinds that have Persist set.
func (r *Registry) Persistent() []*Kind {
	return slices.DeleteFunc(slices.Clone(r.kinds), func(k *Kind) bool { return !k.Persist })
}

// Save returns the valid objects in effect, for Restore after a restart.
func (r *Registry) Save() (all []Saved) {
	for _, kind := range r.Persistent() {
		for _, o := range r.List(kind) {
			if !o.Closed {
				all = append(all, Saved{o.Cluster, kind.Kind, o.Namespace, o.Source, o.data})
			}
		}
	}
	return all
}

// Restore supplies the last valid versions of objects that turn out to be invalid when they are first listed. Call it
// before the sources start.
func (r *Registry) Restore(all []Saved) {
	r.restored = map[Key]*Object{}
	for _, kind := range r.Persistent() {
		for _, s := range all {
			if s.Kind != kind.Kind {
				continue
			}
			if o := Decode(s.Cluster, kind, s.Object, s.Namespace); len(o.Errors) == 0 {
				o.Source = s.Source
				r.restored[o.Key] = o
			}
		}
	}
}

// Restored returns the saved objects of a kind in the clusters that have not listed it yet, sorted like List.
func (r *Registry) Restored(kind *Kind) (all []*Object) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for key, o := range r.restored {
		if key.Kind == kind && r.has(o) {
			all = append(all, o)
		}
	}
	slices.SortFunc(all, func(x, y *Object) int {
		return cmp.Or(x.Name.Compare(y.Name), slices.Index(r.clusters, x.Cluster)-slices.Index(r.clusters, y.Cluster))
	})
	return all
}
