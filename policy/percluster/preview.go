package percluster

import (
	"cmp"

	"github.com/chancery-project/chancery/policy"
)

// Preview is like that of attach.Attacher, for the objects of the workload's own cluster.
func (v *Views) Preview(w policy.Workload) *policy.Set {
	return cmp.Or(v.own[w.Cluster], v.all).Preview(w)
}

// Objects returns the objects in effect in each view. One that is in several views is repeated.
func (v *Views) Objects() (all []policy.Object) {
	for _, a := range v.feeds[""] {
		all = append(all, a.Objects()...)
	}
	return all
}

// Outgrown is like that of attach.Attacher, for each view.
func (v *Views) Outgrown(mesh policy.Mesh) (namespaces []string) {
	for _, a := range v.feeds[""] {
		namespaces = append(namespaces, a.Outgrown(mesh)...)
	}
	return namespaces
}
