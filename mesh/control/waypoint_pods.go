package control

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// This file tells waypoints which pods' addresses they serve. ztunnel hands a waypoint any address that a caller names,
// and backends trust the waypoint, so it must relay to no other.

// podsName returns the name of the destination that lists the pods behind a waypoint's Gateway.
func podsName(gateway registry.Name) registry.Name {
	return registry.Name{Namespace: gateway.Namespace, Name: mesh.PodsPrefix + gateway.Name}
}

// followWaypointPods marks the waypoints whose pods a change in any cluster may affect.
func (c *Controller) followWaypointPods(ctx context.Context, w *registry.Watch) error {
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
			for _, o := range c.registry.Holders(a) {
				namespaces[o.Namespace] = true
			}
		}
		for _, o := range c.registry.List(wds.Gateways) {
			if namespaces[o.Namespace] && wds.ServesPods(o) {
				dirty = append(dirty, podsName(o.Name))
			}
		}
		for _, v := range c.deriving() {
			if len(dirty) > 0 {
				v.watch.Touch(dirty...)
			}
		}
	}
	return nil
}

// deriveWaypointPods adds the pods of the marked waypoints to an update, or those of all.
func (c *Controller) deriveWaypointPods(dirty map[registry.Name]bool, all bool, next map[string]*mesh.Resource) {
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
				if c.holderOnNetwork(a) == pod.Key {
					d.Pods = append(d.Pods, a)
				}
			}
		}
		slices.SortFunc(d.Pods, netip.Addr.Compare)
		next[d.Name] = &mesh.Resource{Destination: d}
	}
}

// inCluster returns an object of a cluster or else of the files, or nil. The files' cluster stands for the view's.
func (c *Controller) inCluster(cluster string, kind *registry.Kind, name registry.Name) *registry.Object {
	if cluster == registry.Files {
		cluster = c.cluster
	}
	return cmp.Or(c.registry.Get(registry.Key{Cluster: cluster, Kind: kind, Name: name}),
		c.registry.Get(registry.Key{Cluster: registry.Files, Kind: kind, Name: name}))
}

// servesPods reports whether a cluster has a Gateway of that name which is a waypoint for pods.
func (c *Controller) servesPods(cluster string, gateway registry.Name) bool {
	return wds.ServesPods(c.inCluster(cluster, wds.Gateways, gateway))
}

// sharesNetwork reports whether the view's ztunnels dial the pods of a cluster.
func (c *Controller) sharesNetwork(cluster string) bool {
	networks := map[string]string{}
	for _, one := range c.settings.config.Clusters {
		networks[one.Name] = one.Network
	}
	local := cluster == c.cluster || cluster == registry.Files
	return local || (!c.settings.config.Ztunnel.SingleCluster && networks[cluster] == networks[c.cluster])
}

// podsBehind returns the pods on the view's network that use a waypoint. ztunnel may choose it in any of its clusters.
func (c *Controller) podsBehind(gateway registry.Name) (pods []*registry.Object) {
	for _, cluster := range c.top.registry.Clusters() {
		if !c.sharesNetwork(cluster) || !c.servesPods(cluster, gateway) {
			continue
		}
		namespace := c.inCluster(cluster, registry.Namespaces, registry.Name{Name: gateway.Namespace})
		for _, o := range c.registry.PodsIn(cluster, gateway.Namespace) {
			if wds.PodUses(o, namespace, gateway) && !o.Value.(*registry.Pod).HostNetwork {
				pods = append(pods, o)
			}
		}
	}
	return pods
}

// holderOnNetwork returns the pod or Service that has an address. As for ztunnel, one of the view's own cluster wins.
func (c *Controller) holderOnNetwork(a netip.Addr) (best registry.Key) {
	holders := c.registry.Holders(a)
	if len(holders) == 0 {
		holders = c.top.registry.Holders(a)
	}
	holders = slices.DeleteFunc(holders, func(o *registry.Object) bool { return !c.sharesNetwork(o.Cluster) })
	if len(holders) > 0 {
		best = slices.MinFunc(holders, compareOwners).Key
	}
	return best
}
