package control

import (
	"slices"

	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// addSidecars publishes the Sidecars that turn passthrough off, and those that may turn it on again. It must be called
// before entries are opened.
func (b *egressBuilder) addSidecars(all []*registry.Object) {
	if !b.settings.config.EnforcesRegistryOnly() {
		return
	}
	var allowing []*registry.Object
	for _, o := range all {
		switch s := o.Value.(*registry.Sidecar); {
		case s.Mode == registry.RegistryOnly:
			b.addSidecar(o)
		case s.Mode == registry.AllowAny && o.Namespace == b.settings.config.RootNamespace:
			allowing = slices.Insert(allowing, 0, o) // it decides what other namespaces may do
		case s.Mode == registry.AllowAny:
			allowing = append(allowing, o)
		}
	}
	for _, o := range allowing {
		b.begin(o)
		at := scope{b.settings.scopeOf(o.Cluster), o.Namespace}
		why := closedBySetting
		if b.settings.passthrough {
			why = b.whyCannotOpen(at)
		}
		if why == "" {
			b.addSidecar(o)
			labels := o.Value.(*registry.Sidecar).Labels
			why = b.whyNoPassthrough(mesh.Client{Cluster: at.cluster, Namespace: at.namespace, Labels: labels})
		}
		if why != "" {
			b.report(asHarmful, "unknown addresses stay closed", "ALLOW_ANY has no effect, because %s", why)
		}
	}
}

// addSidecar publishes a Sidecar. One without a selector covers its namespace or, in the root namespace, all of them.
func (b *egressBuilder) addSidecar(o *registry.Object) {
	s := o.Value.(*registry.Sidecar)
	allows := s.Mode == registry.AllowAny
	at := opening{scope: scope{b.settings.scopeOf(o.Cluster), o.Namespace}, host: "sidecar"}
	if allows {
		at.host = "allow-any"
	}
	labels := s.Labels
	const overLimit = "with its labels, the namespace exceeds the limit on endpoints of entries"
	switch {
	case len(labels) == 0:
		at.scope = b.scopesOf(o)[0]
	case b.budget.Take(at.scope, quota.Cost{Count: len(labels)}):
		at.host += ":" + o.Name.Name + "@" + o.Cluster
	case allows:
		b.found = append(b.found, findingOf(o, overLimit, "it applies to no workload"))
		return
	default:
		labels = nil
		b.found = append(b.found, findingOf(o, overLimit, "it applies to the whole namespace"))
	}
	kind := mesh.RegistryOnly
	if allows {
		kind = mesh.AllowAny
	}
	d := &mesh.Destination{Name: at.name(), Outside: &mesh.Outside{
		Kind: kind, By: o.Name.String(), Cluster: at.cluster, Namespace: at.namespace, Labels: labels,
	}}
	if b.next[d.Name] == nil {
		b.sidecars[at.namespace] = append(b.sidecars[at.namespace], d)
		b.next[d.Name] = &mesh.Resource{Destination: d}
		b.allowsAny = b.allowsAny || allows
	}
}
