package control

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy/percluster"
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

// currentlyClosedBy is closedBy with the current mesh config. policies is nil if they are not configured.
func (s *Settings) currentlyClosedBy(policies *percluster.Attachers) string {
	if policies != nil && policies.Mesh().RegistryOnly {
		return s.closedBy(ClosedByMeshConfig)
	}
	return s.closedBy("")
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
	case sidecar.Kind == mesh.RegistryOnly:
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
	closes := func(d *mesh.Destination) bool { return d.Outside.Kind == mesh.RegistryOnly }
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
func newEgressRule(c *clusterObjects, closedBy string) egressRule {
	clusters := collect.Distinct(collect.Map(c.registry.Clusters(), c.settings.scopeOf))
	if c.cluster != "" { // the files have no clients of their own here
		clusters = []string{c.settings.scopeOf(c.cluster)}
	}
	return egressRule{
		settings: c.settings, closedBy: closedBy, clusters: clusters, sidecars: map[string][]*mesh.Destination{},
	}
}
