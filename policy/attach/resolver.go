package attach

import (
	"maps"

	"github.com/chancery-project/chancery/policy"
)

// Resolver computes port policies from objects that refer to each other. It gets every object that has a Spec. The
// Attacher never calls it concurrently.
type Resolver interface {
	// Update records the version of an object that is in effect, or its removal if o is nil. It returns the namespaces
	// whose workloads may be affected.
	Update(ref policy.Ref, o *policy.Object) (namespaces []string)
	// Ports returns a workload's port policies. They must not be changed.
	Ports(w *policy.Workload) []policy.PortPolicy
	// Review returns Attached, Examples, Unresolved and Warnings of each object, with respect to the workloads.
	Review(workloads []*policy.Workload) map[policy.Ref]*policy.Status
}

// NewResolving is like New, and resolves objects that have a Spec with r.
func NewResolving(r Resolver, mesh policy.Mesh, sources ...string) *Attacher {
	a := New(mesh, sources...)
	a.resolver = r
	a.shareMesh()
	return a
}

// shareMesh passes the mesh to a resolver that depends on it.
func (a *Attacher) shareMesh() {
	if r, ok := a.resolver.(interface{ SetMesh(policy.Mesh) }); ok {
		r.SetMesh(a.mesh)
	}
}

// resolved reports whether the part belongs to the resolver rather than to the index of targets.
func (p part) resolved() bool { return p.object != nil && p.object.Spec != nil }

// resolve passes the changes of objects with a Spec to the resolver. It returns the other changes, and the workloads
// whose port policies may have changed.
func (a *Attacher) resolve(changes []change) (others []change, touched map[*node]bool) {
	namespaces := map[string]bool{}
	for _, c := range changes {
		if !c.before.resolved() && !c.now.resolved() {
			others = append(others, c)
		} else if a.resolver != nil {
			for _, ns := range a.resolver.Update(c.entry.ref, c.now.object) {
				namespaces[ns] = true
			}
		}
	}
	touched = map[*node]bool{}
	for ns := range namespaces {
		maps.Copy(touched, a.index.at[indexKey{namespace: ns}])
	}
	return others, touched
}

func (a *Attacher) ports(n *node) []policy.PortPolicy {
	if a.resolver == nil {
		return nil
	}
	return a.resolver.Ports(&n.workload)
}

// review returns the resolver's statuses.
func (a *Attacher) review(all *workloadIndex) map[policy.Ref]*policy.Status {
	if a.resolver == nil {
		return nil
	}
	workloads := make([]*policy.Workload, 0, len(all.at[indexKey{}]))
	for n := range all.at[indexKey{}] {
		for _, name := range n.names() {
			workloads = append(workloads, n.named(name))
		}
	}
	return a.resolver.Review(workloads)
}
