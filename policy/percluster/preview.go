package percluster

import (
	"cmp"

	"github.com/chancery-project/chancery/policy"
)

// Preview returns the objects of the workload's own cluster that select it, without subscribing and regardless of
// limits. It returns nil until the cluster's sources are ready.
func (v *Attachers) Preview(w policy.Workload) *policy.Set {
	return cmp.Or(v.own[w.Cluster], v.all).Preview(w)
}

// Objects returns the objects in effect in each attacher. One that is in several attachers is repeated.
func (v *Attachers) Objects() (all []policy.Object) {
	for _, a := range v.feeds[""] {
		all = append(all, a.Objects()...)
	}
	return all
}

// Outgrown returns the namespaces whose policies fit into a workload's set now, but would not with the given settings.
// A namespace is repeated if that is so in several attachers.
func (v *Attachers) Outgrown(mesh policy.Mesh) (namespaces []string) {
	for _, a := range v.feeds[""] {
		namespaces = append(namespaces, a.Outgrown(mesh)...)
	}
	return namespaces
}
