package control

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// This file decides whose connections to unknown addresses pass through, and whose objects may open what is closed.

// Why passthrough is off for clients without a Sidecar.
const (
	closedBySetting = "mesh.passthrough is false"
	// ClosedByMeshConfig is the cause for Review if Istio's mesh config has REGISTRY_ONLY.
	ClosedByMeshConfig = "the mesh config has REGISTRY_ONLY"
)

// closedBy names the setting that turns passthrough off for clients without a Sidecar, or returns "". istio is such a
// cause in Istio's configuration.
func (s *Settings) closedBy(istio string) string {
	switch {
	case !s.passthrough:
		return closedBySetting
	case s.config.EnforcesRegistryOnly():
		return istio
	}
	return ""
}

// closedBy is Settings.closedBy with the current mesh config.
func (c *Controller) closedBy() string {
	if c.env.Policies != nil && c.env.Policies.Mesh().RegistryOnly {
		return c.settings.closedBy(ClosedByMeshConfig)
	}
	return c.settings.closedBy("")
}

// passthrough reports whether connections to unknown addresses may leave, unless a Sidecar decides otherwise.
func (c *Controller) passthrough() bool { return c.closedBy() == "" }

// anyPassthrough reports whether some client's connections to unknown addresses may leave.
func (c *Controller) anyPassthrough() bool {
	x := c.outside.Load()
	return c.passthrough() || (x != nil && x.allowsAny)
}

// entriesMayOpen reports whether any entry could ever open a destination under these settings. It does not depend on
// objects, so that no tenant's entry changes the proxies of other namespaces.
func (s *Settings) entriesMayOpen() bool { return s.passthrough || len(s.config.EgressNamespaces) > 0 }

// egressRule says where passthrough is off, and who may lift that. The server, its webhook and `policy check` use it.
type egressRule struct {
	settings *Settings
	closedBy string // see Settings.closedBy
	// clusters are those whose clients are served, as scopes name them.
	clusters []string
	sidecars map[string][]*mesh.Destination // by the namespace of their clients
	// allowsAny is set if a Sidecar among them has ALLOW_ANY.
	allowsAny bool
}

// whyNoPassthrough names the setting that closes a client's connections to unknown addresses. It returns "" if they may
// leave.
func (r *egressRule) whyNoPassthrough(client mesh.Client) string {
	candidates := slices.Concat(r.sidecars[""], r.sidecars[client.Namespace])
	switch sidecar := mesh.DecidingSidecar(slices.Values(candidates), client); {
	case sidecar == nil || !r.settings.passthrough:
		return r.closedBy
	case sidecar.RegistryOnly:
		return "Sidecar " + sidecar.By + " has REGISTRY_ONLY"
	}
	return ""
}

// closedByAdmins names the setting that turns passthrough off in a whole cluster or, for "", in any. It may return "".
func (r *egressRule) closedByAdmins(cluster string) string {
	for _, one := range r.clusters {
		if why := r.whyNoPassthrough(mesh.Client{Cluster: one}); why != "" && (cluster == "" || cluster == one) {
			return why
		}
	}
	return ""
}

// whyCannotOpen says why the entries of a namespace, and its Sidecars with ALLOW_ANY, have no effect. It returns "" if
// they have one. Where no admin has closed the mesh, they open no more than deleting the namespace's Sidecars would.
func (r *egressRule) whyCannotOpen(s scope) string {
	config := &r.settings.config
	listed := slices.Contains(config.EgressNamespaces, s.namespace) || slices.Contains(config.EgressNamespaces, "*")
	why := r.closedByAdmins(s.cluster)
	if why == "" || listed || (r.settings.passthrough && s.namespace == config.RootNamespace) {
		return ""
	}
	return "mesh.egressNamespaces does not list the namespace " + s.namespace + ", and " + why
}

// mayClose reports whether passthrough may be off for a client of a namespace or, for "", of any.
func (r *egressRule) mayClose(namespace string) bool {
	closes := func(d *mesh.Destination) bool { return d.Outside.RegistryOnly }
	if namespace == "" {
		for _, all := range r.sidecars {
			if slices.ContainsFunc(all, closes) {
				return true
			}
		}
	}
	closedIn := func(cluster string) bool {
		return r.whyNoPassthrough(mesh.Client{Cluster: cluster, Namespace: namespace}) != ""
	}
	return slices.ContainsFunc(r.sidecars[namespace], closes) || slices.ContainsFunc(r.clusters, closedIn)
}

// newEgressRule returns the rule before any Sidecar was added.
func (c *Controller) newEgressRule(closedBy string) egressRule {
	clusters := collect.Distinct(collect.Map(c.registry.Clusters(), c.scopeOf))
	if c.cluster != "" { // the files have no clients of their own here
		clusters = []string{c.scopeOf(c.cluster)}
	}
	return egressRule{
		settings: c.settings, closedBy: closedBy, clusters: clusters, sidecars: map[string][]*mesh.Destination{},
	}
}

// addSidecars publishes the Sidecars that turn passthrough off, and those that may turn it on again. It must be called
// before entries are opened.
func (b *outsideBuilder) addSidecars(all []*registry.Object) {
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
		at := scope{b.c.scopeOf(o.Cluster), o.Namespace}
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
func (b *outsideBuilder) addSidecar(o *registry.Object) {
	s := o.Value.(*registry.Sidecar)
	allows := s.Mode == registry.AllowAny
	at := opening{scope: scope{b.c.scopeOf(o.Cluster), o.Namespace}, host: "sidecar"}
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
	d := &mesh.Destination{Name: at.name(), Outside: &mesh.Outside{
		By: o.Name.String(), Cluster: at.cluster, Namespace: at.namespace, Labels: labels,
		RegistryOnly: !allows, AllowAny: allows,
	}}
	if b.next[d.Name] == nil {
		b.sidecars[at.namespace] = append(b.sidecars[at.namespace], d)
		b.next[d.Name] = &mesh.Resource{Destination: d}
		b.allowsAny = b.allowsAny || allows
	}
}
