package control

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/mesh/wds/route"
	"github.com/chancery-project/chancery/policy"
)

// This file tells waypoints which Services they serve.

// addWaypoints adds the waypoints of a Service. A client in another cluster dials that cluster's address of a global
// Service, and its ztunnel may choose a waypoint here.
func (c *Controller) addWaypoints(d *mesh.Destination, service *registry.Object) {
	if c.settings.config.Ztunnel == nil || service.Kind != registry.Services || d.Headless {
		return
	}
	namespace := c.registry.Get(namespaceKey(service.Cluster, service.Namespace))
	d.Waypoints = wds.WaypointsOf(service, namespace)
	if len(d.Waypoints) == 0 || !c.top.scopes.Global(namespace, service) {
		return
	}
	for _, cluster := range c.top.registry.Clusters() {
		o := c.top.registry.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: service.Name})
		if o != nil && cluster != service.Cluster {
			d.RemoteAddresses = append(d.RemoteAddresses, o.Value.(*registry.Service).Addresses...)
		}
	}
}

func namespaceKey(cluster, name string) registry.Key {
	return registry.Key{Cluster: cluster, Kind: registry.Namespaces, Name: registry.Name{Name: name}}
}

// followWaypoints passes the changes of Namespaces, and of other clusters' Services, on to addWaypoints.
func (c *Controller) followWaypoints(ctx context.Context, w *registry.Watch) error {
	for clock.Await(ctx, w.Wake) {
		changes := w.Take()
		c.markByNamespace(changes)
		for _, v := range c.deriving() {
			v.watch.Touch(slices.Collect(maps.Keys(changes.Services))...)
		}
	}
	return nil
}

// markByNamespace adds the Services whose Namespace has changed.
func (c *Controller) markByNamespace(changes registry.Changes) {
	if !changes.Has(registry.Namespaces) {
		return
	}
	for _, o := range c.registry.List(registry.Services) {
		if changes.Objects[namespaceKey(o.Cluster, o.Namespace)] {
			changes.Services[o.Name] = true
		}
	}
}

// WaypointsOf returns the Gateways in its namespace that a Service uses. c may be nil.
func (c *Controller) WaypointsOf(cluster string, service registry.Name) []string {
	if c == nil {
		return nil
	}
	r, _ := c.viewOf(cluster).table.Get(service.String())
	return cmp.Or(r.AsDestination(), new(mesh.Destination)).Waypoints
}

// BackendsOf returns the pods and ports behind a Service, or behind all of its namespace if the name is empty. It leaves
// out a Service with a waypoint in another namespace, which only Istio can configure. A name with
// mesh.PodsPrefix stands for the pods that use a waypoint, with port 0. c may be nil.
func (c *Controller) BackendsOf(cluster string, service registry.Name) (all []registry.Backend) {
	if c == nil {
		return nil
	}
	services := []*registry.Object{c.registry.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: service})}
	if service.Name == "" {
		services = c.registry.List(registry.Services)
	}
	for _, o := range services {
		elsewhere := o == nil || o.Cluster != cluster || o.Namespace != service.Namespace
		if elsewhere || wds.UsesOtherNamespace(o, c.registry.Get(namespaceKey(o.Cluster, o.Namespace))) {
			continue
		}
		for _, i := range c.registry.Service(o.Name) {
			all = append(all, i.Backends(cluster)...)
		}
	}
	if name, ok := strings.CutPrefix(service.Name, mesh.PodsPrefix); ok && c.settings.config.Ztunnel != nil {
		for _, o := range c.viewOf(cluster).podsBehind(registry.Name{Namespace: service.Namespace, Name: name}) {
			if o.Cluster == cluster {
				all = append(all, registry.Backend{Service: service, Pod: o.Name.Name})
			}
		}
	}
	return all
}

// describeWaypoint adds the waypoint of a hop to the facts, if an agent configures it. One pod stands for its cluster.
func (t Traffic) describeWaypoint(ctx context.Context, f *callpath.Facts, service registry.Name, h route.Hop) {
	top := t.Controller.top
	pod := registry.Name{Namespace: h.Workload.GetNamespace(), Name: h.Workload.GetName()}
	p, err := top.findClient(h.Workload.GetClusterId(), pod)
	gateway := policy.GatewayOf(p.labels)
	ours := err == nil && p.Marked == dataplane.Waypoint && gateway != nil
	alike := func(w callpath.Waypoint) bool { return w.Cluster == p.Cluster && w.Account == p.Account }
	if !ours || slices.ContainsFunc(f.Waypoints, alike) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, policiesTimeout)
	defer cancel()
	dialed, _ := netip.ParseAddrPort(h.Authority)
	w := callpath.Waypoint{Backends: callpath.Backends{
		Workload: p.Workload, Address: dialed.Addr().String(), Count: 1, Port: f.Port.Number, Policies: t.policiesOf(ctx, p),
	}}
	if p.Namespace == service.Namespace && slices.Contains(top.WaypointsOf(p.Cluster, service), gateway.Name) {
		w.Service = service.String()
	}
	p.gateway = new(policy.Gateway) // package wds also subscribes with an empty Gateway for ztunnel
	w.AtZtunnel = t.policiesOf(ctx, p)
	f.Waypoints = append(f.Waypoints, w)
}
