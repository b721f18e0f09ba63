package control

import (
	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh/registry"
)

// passthrough reports whether connections to unknown addresses may leave, unless a Sidecar forbids it.
func (c *Controller) passthrough() bool {
	byMeshConfig := c.settings.config.EnforcesRegistryOnly() && c.env.Policies != nil &&
		c.env.Policies.Mesh().RegistryOnly
	return c.settings.passthrough && !byMeshConfig
}

// addSidecars publishes the Sidecars that turn passthrough off. None can turn it on.
func (b *outsideBuilder) addSidecars(all []*registry.Object) {
	b.sidecars = map[string][]*mesh.Destination{}
	for _, o := range all {
		s := o.Value.(*registry.Sidecar)
		if s.Mode != registry.RegistryOnly {
			continue
		}
		at := opening{scope: scope{b.c.scopeOf(o.Cluster), o.Namespace}, host: "sidecar"}
		labels := s.Labels
		// A Sidecar without a selector covers its namespace or, in the root namespace, all of them. If a selector's
		// labels exceed the budget, the Sidecar covers its whole namespace too.
		if len(labels) == 0 {
			at.scope = b.scopesOf(o)[0]
		} else if b.budget.Take(at.scope, quota.Cost{Count: len(labels)}) {
			at.host += ":" + o.Name.Name + "@" + o.Cluster
		} else {
			labels = nil
			b.found = append(b.found, findingOf(o, "with its labels, the namespace exceeds the limit on endpoints of entries",
				"it applies to the whole namespace"))
		}
		d := &mesh.Destination{Name: at.name(), Outside: &mesh.Outside{
			By: o.Name.String(), Cluster: at.cluster, Namespace: at.namespace, Labels: labels, RegistryOnly: true,
		}}
		if b.next[d.Name] == nil {
			b.sidecars[at.namespace] = append(b.sidecars[at.namespace], d)
			b.next[d.Name] = &mesh.Resource{Destination: d}
		}
	}
	for _, o := range all {
		if s := o.Value.(*registry.Sidecar); s.Mode == registry.AllowAny {
			b.begin(o)
			client := mesh.Client{Cluster: o.Cluster, Namespace: o.Namespace, Labels: s.Labels}
			if why := b.whyNoPassthrough(b.c, client); why != "" {
				b.report(asHarmful, "a Sidecar can only narrow what is allowed",
					"ALLOW_ANY has no effect, because %s", why)
			}
		}
	}
}

// sidecarOf returns the NAMESPACE/NAME of a Sidecar that turns a client's passthrough off, or "".
func (x *outside) sidecarOf(client mesh.Client) string {
	for _, namespace := range []string{"", client.Namespace} {
		for _, d := range x.sidecars[namespace] {
			if d.ExistsFor(client) {
				return d.Outside.By
			}
		}
	}
	return ""
}

// whyNoPassthrough names the setting that closes a client's connections to unknown addresses. It returns "" if they may
// leave.
func (x *outside) whyNoPassthrough(c *Controller, client mesh.Client) string {
	switch sidecar := x.sidecarOf(client); {
	case !c.settings.passthrough:
		return "mesh.passthrough is false"
	case !c.passthrough():
		return "the mesh config has REGISTRY_ONLY"
	case sidecar != "":
		return "Sidecar " + sidecar + " has REGISTRY_ONLY"
	}
	return ""
}
