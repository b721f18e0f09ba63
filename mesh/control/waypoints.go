package control

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// This file tells waypoints which Services and which pods' addresses they serve. ztunnel hands a waypoint any address
// that a caller names, and backends trust the waypoint, so it must relay to no other.

// podsName returns the name of the destination that lists the pods behind a waypoint's Gateway.
func podsName(gateway registry.Name) registry.Name {
	return registry.Name{Namespace: gateway.Namespace, Name: mesh.PodsPrefix + gateway.Name}
}

// deriveWaypointPods adds the pods of the marked waypoints to an update, or those of all.
func deriveWaypointPods(c *clusterObjects, dirty map[registry.Name]bool, all bool, next update) {
	if all {
		for _, o := range c.registry.List(wds.Gateways) {
			dirty[podsName(o.Name)] = true
		}
	}
	for name := range dirty {
		short, ok := strings.CutPrefix(name.Name, mesh.PodsPrefix)
		gateway := registry.Name{Namespace: name.Namespace, Name: short}
		if !ok || !c.servesPods(c.cluster, gateway) {
			continue // deriveNamespace has removed it
		}
		d := &mesh.Destination{Name: name.String(), Waypoints: []string{short}}
		for _, pod := range c.podsBehind(gateway) {
			for _, a := range pod.Value.(*registry.Pod).Addresses {
				if c.ownerOnNetwork(a) == pod.Key {
					d.Pods = append(d.Pods, a)
				}
			}
		}
		slices.SortFunc(d.Pods, netip.Addr.Compare)
		next[d.Name] = &mesh.Resource{Destination: d}
	}
}

// followWaypointPods marks the waypoints whose pods a change in any cluster may affect.
func (ps *Publishers) followWaypointPods(ctx context.Context, w *registry.Watch) error {
	for clock.Await(ctx, w.Wake) {
		changes := w.Take()
		var dirty []registry.Name
		namespaces := map[string]bool{}
		for key := range changes.Objects {
			namespaces[cmp.Or(key.Namespace, key.Name.Name)] = true // a Namespace has only a name
			if key.Kind == wds.Gateways {
				dirty = append(dirty, podsName(key.Name))
			}
		}
		for a := range changes.Addresses {
			for _, o := range ps.meshWide.objects.registry.Holders(a) {
				namespaces[o.Namespace] = true
			}
		}
		for _, o := range ps.meshWide.objects.registry.List(wds.Gateways) {
			if namespaces[o.Namespace] && wds.ServesPods(o) {
				dirty = append(dirty, podsName(o.Name))
			}
		}
		for _, p := range ps.all() {
			if len(dirty) > 0 {
				p.watch.Touch(dirty...)
			}
		}
	}
	return nil
}

// followWaypoints passes the changes of Namespaces, and of other clusters' Services, on to addWaypoints.
func (ps *Publishers) followWaypoints(ctx context.Context, w *registry.Watch) error {
	for clock.Await(ctx, w.Wake) {
		changes := w.Take()
		ps.meshWide.objects.markByNamespace(changes)
		for _, p := range ps.all() {
			p.watch.Touch(slices.Collect(maps.Keys(changes.Services))...)
		}
	}
	return nil
}

// waypointsOf returns the Gateways in its namespace that a Service uses.
func (ps *Publishers) waypointsOf(cluster string, service registry.Name) []string {
	r, _ := ps.of(cluster).table.Get(service.String())
	return cmp.Or(r.AsDestination(), new(mesh.Destination)).Waypoints
}
