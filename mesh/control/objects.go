package control

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// clusterObjects is the part of the registry from which one cluster's destinations are derived. It is read-only.
type clusterObjects struct {
	settings *Settings
	// cluster is the one whose proxies get the destinations. It is empty if those of several clusters do, or if none
	// is watched.
	cluster string
	// registry has the objects of that cluster and of the files, or all objects for the mesh-wide table.
	registry *registry.Registry
	// allClusters has all objects.
	allClusters *registry.Registry
}

func namespaceKey(cluster, name string) registry.Key {
	return registry.Key{Cluster: cluster, Kind: registry.Namespaces, Name: registry.Name{Name: name}}
}

// nameOf parses NAMESPACE/NAME.
func nameOf(service string) (name registry.Name) {
	name.Namespace, name.Name, _ = strings.Cut(service, "/")
	return name
}

// inCluster returns an object of a cluster or else of the files, or nil. The files' cluster stands for c.cluster.
func (c *clusterObjects) inCluster(cluster string, kind *registry.Kind, name registry.Name) *registry.Object {
	if cluster == registry.Files {
		cluster = c.cluster
	}
	return cmp.Or(c.registry.Get(registry.Key{Cluster: cluster, Kind: kind, Name: name}),
		c.registry.Get(registry.Key{Cluster: registry.Files, Kind: kind, Name: name}))
}

// externalName returns the Service of type ExternalName that has a name, or nil.
func (c *clusterObjects) externalName(name registry.Name) *registry.Service {
	for _, cluster := range c.registry.Clusters() {
		o := c.registry.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: name})
		if o != nil && o.Value.(*registry.Service).External {
			return o.Value.(*registry.Service)
		}
	}
	return nil
}

const zoneLabel = "topology.kubernetes.io/zone"

// zoneOf returns the zone of a node of the cluster whose proxies get the destinations, or "".
func (c *clusterObjects) zoneOf(node string) string {
	if o := c.inCluster(c.cluster, registry.Nodes, registry.Name{Name: node}); o != nil {
		return o.Labels[zoneLabel]
	}
	return ""
}

// markByNamespace adds the Services whose Namespace has changed.
func (c *clusterObjects) markByNamespace(changes registry.Changes) {
	if !changes.Has(registry.Namespaces) {
		return
	}
	for _, o := range c.registry.List(registry.Services) {
		if changes.Objects[namespaceKey(o.Cluster, o.Namespace)] {
			changes.Services[o.Name] = true
		}
	}
}

// servesPods reports whether a cluster has a Gateway of that name which is a waypoint for pods.
func (c *clusterObjects) servesPods(cluster string, gateway registry.Name) bool {
	return wds.ServesPods(c.inCluster(cluster, wds.Gateways, gateway))
}

// sharesNetwork reports whether this cluster's ztunnels dial the pods of a cluster.
func (c *clusterObjects) sharesNetwork(cluster string) bool {
	networks := map[string]string{}
	for _, one := range c.settings.config.Clusters {
		networks[one.Name] = one.Network
	}
	local := cluster == c.cluster || cluster == registry.Files
	return local || (!c.settings.config.Ztunnel.SingleCluster && networks[cluster] == networks[c.cluster])
}

// podsBehind returns the pods on this cluster's network that use a waypoint. ztunnel may choose it in any of its
// clusters.
func (c *clusterObjects) podsBehind(gateway registry.Name) (pods []*registry.Object) {
	for _, cluster := range c.allClusters.Clusters() {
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

// ownerOnNetwork returns the pod or Service that has an address. As for ztunnel, one of this cluster wins.
func (c *clusterObjects) ownerOnNetwork(a netip.Addr) (best registry.Key) {
	owners := c.registry.Holders(a)
	if len(owners) == 0 {
		owners = c.allClusters.Holders(a)
	}
	owners = slices.DeleteFunc(owners, func(o *registry.Object) bool { return !c.sharesNetwork(o.Cluster) })
	if len(owners) > 0 {
		best = slices.MinFunc(owners, compareOwners).Key
	}
	return best
}

// backendsOf returns the pods and ports behind a Service, or behind all of its namespace if the name is empty. It
// leaves out a Service with a waypoint in another namespace, which only Istio can configure. A name with
// mesh.PodsPrefix stands for the pods that use a waypoint, with port 0.
func (c *clusterObjects) backendsOf(cluster string, service registry.Name) (all []registry.Backend) {
	key := registry.Key{Cluster: cluster, Kind: registry.Services, Name: service}
	services := []*registry.Object{c.allClusters.Get(key)}
	if service.Name == "" {
		services = c.allClusters.List(registry.Services)
	}
	for _, o := range services {
		elsewhere := o == nil || o.Cluster != cluster || o.Namespace != service.Namespace
		if elsewhere || wds.UsesOtherNamespace(o, c.allClusters.Get(namespaceKey(o.Cluster, o.Namespace))) {
			continue
		}
		for _, i := range c.allClusters.Service(o.Name) {
			all = append(all, i.Backends(cluster)...)
		}
	}
	if name, ok := strings.CutPrefix(service.Name, mesh.PodsPrefix); ok && c.settings.config.Ztunnel != nil {
		for _, o := range c.podsBehind(registry.Name{Namespace: service.Namespace, Name: name}) {
			if o.Cluster == cluster {
				all = append(all, registry.Backend{Service: service, Pod: o.Name.Name})
			}
		}
	}
	return all
}

// optedIn reports whether a Namespace asks for proxies.
func (c *clusterObjects) optedIn(cluster, namespace string) bool {
	o := c.registry.Get(namespaceKey(cluster, namespace))
	return o != nil && dataplane.OptedIn(o.Labels)
}
