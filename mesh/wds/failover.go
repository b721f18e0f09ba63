package wds

import (
	"slices"

	"github.com/chancery-project/chancery/mesh/registry"
)

// Chancery's waypoint has only the backends of its own cluster. While some cluster has none for a GLOBAL Service, that
// Service gets a copy of the waypoint's Service without that cluster's pods.

// copyNames returns the names of a Service's copies of its waypoint and of its canary. No Service has such a name.
func copyNames(service registry.Name) [2]registry.Name {
	return [2]registry.Name{
		{Namespace: service.Namespace, Name: service.Name + ":waypoint"},
		{Namespace: service.Namespace, Name: service.Name + ":canary"},
	}
}

// withBackends filters all, the instances of the Service of waypoint u. It keeps those in the clusters where service
// uses that waypoint and has a usable endpoint. If service is down everywhere, it keeps all, so that clients get the
// waypoint's error.
func (r *waypointRouter) withBackends(u waypointChoice, all, service []registry.Instance) []registry.Instance {
	clusters := map[string]bool{}
	up := false
	for _, in := range service {
		uses := slices.Contains(WaypointsOf(in.Object, r.scope.namespace(in.Object)), u.name.Name)
		ready := slices.ContainsFunc(in.Endpoints, func(e registry.Endpoint) bool { return usable(in, e) })
		up = up || ready
		if uses && ready && in.Namespace == u.name.Namespace {
			clusters[in.Cluster] = true
		}
	}
	if !up || clusters[registry.Files] {
		return all
	}
	idle := func(in registry.Instance) bool { return !clusters[r.scope.home(in.Cluster)] }
	return slices.DeleteFunc(slices.Clone(all), idle)
}

// buildCopy builds a copy of a waypoint's Service from some of its instances. The copy has the given name and no
// address.
func (b *serviceBuilder) buildCopy(name registry.Name, of []registry.Instance) (*service, []*Resource) {
	if len(of) == 0 {
		return nil, nil
	}
	// The registry's objects are immutable, so they are copied before they are changed.
	for i := range of {
		of[i].Object = new(*of[i].Object)
		of[i].Object.Name = name
		of[i].Service = new(*of[i].Service)
		of[i].Addresses = nil
	}
	out, s, resources := b.describe(name, of)
	return out, append(resources, serviceResource(s))
}
