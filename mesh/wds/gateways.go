package wds

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
)

// waypoint is a Gateway, resolved to what is published.
type waypoint struct {
	*gateway
	service registry.Name // zero if its address is not a Service's
	pod     registry.Key  // if its address is a pod's
}

// gateways is what a view derives from all Gateways.
type gateways struct {
	waypoints map[registry.Key]waypoint
	services  map[registry.Name]bool      // the waypoints' Services; true if a local Gateway names it
	networks  map[string]*registry.Object // the gateway of each other network
	// byAddress has the namespaces in which Services and pods decide what a waypoint's IP address means.
	byAddress map[string]bool
}

// affected reports whether the changes require gatewayIndex.resolve to run again.
func (g *gateways) affected(c registry.Changes) bool {
	for key := range c.Objects {
		hasAddress := key.Kind == registry.Services || key.Kind == registry.Pods
		if key.Kind == Gateways || (hasAddress && g.byAddress[key.Namespace]) {
			return true
		}
	}
	return false
}

// gatewayIndex resolves the Gateways that one cluster's ztunnels may use.
type gatewayIndex struct {
	scope    *clusterScope
	warnings *warnings
	current  gateways
}

// resolve reads all Gateways again, and reports whether a waypoint or network gateway has changed.
func (x *gatewayIndex) resolve() bool {
	defer x.warnings.finish(registry.Key{Kind: Gateways})
	config := x.scope.config
	objects := sync.OnceValue(x.objectsByAddress)
	g := gateways{
		waypoints: map[registry.Key]waypoint{}, services: map[registry.Name]bool{},
		networks: map[string]*registry.Object{}, byAddress: map[string]bool{},
	}
	for _, o := range config.Registry.List(Gateways) {
		w := waypoint{gateway: o.Value.(*gateway)}
		network := x.scope.network(o.Cluster)
		switch {
		case w.port == 0 || !x.scope.visible(o.Cluster):
			continue
		case w.eastWest && o.Namespace != config.rootNamespace() && !slices.Contains(config.GatewayNamespaces, o.Namespace):
			x.warnings.add(o, "it is ignored: a network gateway must be in %s or in mesh.ztunnel.gatewayNamespaces",
				config.rootNamespace())
			continue
		case w.eastWest:
			if !x.scope.reachable(o.Cluster) && g.networks[network] == nil && (w.hostname != "" || w.address.IsValid()) {
				g.networks[network] = o
			}
			continue
		case w.hostname != "":
			if rest, ok := strings.CutSuffix(w.hostname, ".svc."+config.ClusterDomain); ok && strings.Count(rest, ".") == 1 {
				w.service.Name, w.service.Namespace, _ = strings.Cut(rest, ".")
			}
		case w.address.IsValid():
			w.service, w.pod = x.ownerOf(o, objects()[namespacedAddress{o.Namespace, w.address}])
			g.byAddress[o.Namespace] = true
		default: // no controller has written its status
			w.service = o.Name
		}
		// A waypoint's Service gets no waypoint itself. A Gateway that named another namespace's Service could
		// therefore take that Service's waypoint away.
		if w.service.Namespace != o.Namespace {
			w.service = registry.Name{}
		}
		g.waypoints[o.Key] = w
		g.services[w.service] = g.services[w.service] || x.scope.local(o.Cluster)
	}
	before := x.current
	x.current = g
	return !maps.Equal(g.waypoints, before.waypoints) || !maps.Equal(g.networks, before.networks)
}

// isWaypoint reports whether a Service is a waypoint's. Such a Service gets no waypoint itself, so another cluster's
// Gateway must not be able to make a local Service one.
func (x *gatewayIndex) isWaypoint(name registry.Name) bool {
	local, named := x.current.services[name]
	return local || (named && !x.scope.hasLocal(name))
}

type namespacedAddress struct {
	namespace string
	address   netip.Addr
}

// objectsByAddress returns the Services and then the pods that have each address.
func (x *gatewayIndex) objectsByAddress() map[namespacedAddress][]registry.Key {
	all := map[namespacedAddress][]registry.Key{}
	add := func(o *registry.Object, addresses []netip.Addr) {
		for _, a := range addresses {
			at := namespacedAddress{o.Namespace, a}
			all[at] = append(all[at], o.Key)
		}
	}
	for _, o := range x.scope.config.Registry.List(registry.Services) {
		add(o, o.Value.(*registry.Service).Addresses)
	}
	for _, o := range x.scope.config.Registry.List(registry.Pods) {
		add(o, o.Value.(*registry.Pod).Addresses)
	}
	return all
}

// ownerOf selects among the objects that have a Gateway's IP address: a Service in its cluster, or a pod, preferably
// local.
func (x *gatewayIndex) ownerOf(o *registry.Object, objects []registry.Key) (service registry.Name, pod registry.Key) {
	for _, key := range objects {
		if key.Kind == registry.Services && x.scope.home(key.Cluster) == x.scope.home(o.Cluster) {
			return key.Name, pod
		}
		if key.Kind == registry.Pods && x.scope.reachable(key.Cluster) && (pod.Kind == nil || x.scope.local(key.Cluster)) {
			pod = key
		}
	}
	return service, pod
}

// waypointNamed returns a Gateway of a cluster or of the files.
func (x *gatewayIndex) waypointNamed(cluster string, name registry.Name) waypoint {
	if w, ok := x.current.waypoints[registry.Key{Cluster: x.scope.home(cluster), Kind: Gateways, Name: name}]; ok {
		return w
	}
	return x.current.waypoints[registry.Key{Cluster: registry.Files, Kind: Gateways, Name: name}]
}

// buildNetworkGateways returns a workload for the gateway of each other network, from which ztunnel takes its identity.
func (x *gatewayIndex) buildNetworkGateways() (resources []*Resource) {
	for _, o := range x.current.networks {
		w := x.scope.workload(o.Cluster, Gateways.Group+"/Gateway/"+o.Name.String())
		w.Name = o.Name.Name
		w.Namespace = o.Namespace
		w.TunnelProtocol = istioworkload.TunnelProtocol_HBONE
		w.ServiceAccount = cmp.Or(o.Annotations[annotationAccount], w.Name)
		if g := o.Value.(*gateway); g.address.IsValid() {
			w.Addresses = [][]byte{g.address.AsSlice()}
		} else {
			w.Hostname = g.hostname
		}
		resources = append(resources, workloadResource(w, ""))
	}
	return resources
}
