package control

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// The files global*.go connect the clusters that have opted in. Each pass of such a cluster exports its global Services
// to its global.Source, and adds to them what the other sources have. A peer's source is filled by package peers
// instead, so the same checks apply under one CA and in a fleet.

// firstExportsWait is how long a starting replica withholds its destinations for another cluster's exports. Without
// them, it would take remote endpoints away from the agents that move to it.
const firstExportsWait = 3 * time.Second

// globalExchange exports the global Services of one cluster that has opted in, and adds the other clusters' endpoints
// to them. It has no state of its own.
type globalExchange struct {
	own    *global.Source // the source of this cluster
	others global.Group   // the group without own
	scopes wds.Scopes     // selects the global Services

	objects  *clusterObjects
	services *serviceDeriver
	table    *table
	watch    *registry.Watch // wakes the cluster's passes
	naming   *namingserver.Controller
	startup  *startup
}

// globalService returns the local Service of a name if it is global, and otherwise nil.
func (g *globalExchange) globalService(name registry.Name) *registry.Object {
	for _, cluster := range []string{g.objects.cluster, registry.Files} {
		o := g.objects.registry.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: name})
		if o == nil {
			continue
		}
		namespace := g.objects.registry.Get(namespaceKey(o.Cluster, o.Namespace))
		if namespace == nil && cluster == registry.Files { // files need not declare it
			namespace = new(registry.Object)
		}
		if !g.scopes.Global(namespace, o) {
			return nil
		}
		return o
	}
	return nil
}

// markAffected adds further Services to the changes. A Service may have become global or local if its Namespace has
// changed. And if a local object has taken or left an address in another cluster's ranges, that affects all Services
// that this cluster exports.
func (g *globalExchange) markAffected(changes registry.Changes) {
	g.objects.markByNamespace(changes)
	addresses := slices.Collect(maps.Keys(changes.Addresses))
	for _, s := range g.others {
		if slices.ContainsFunc(addresses, s.Owns) {
			for service := range s.All() {
				changes.Services[nameOf(service)] = true
			}
		}
	}
}

// awaitExports waits until the other clusters' exports are current, for a limited time.
func (g *globalExchange) awaitExports() {
	ctx, cancel := context.WithTimeout(context.Background(), min(firstExportsWait, time.Until(g.startup.waitUntil)))
	defer cancel()
	for _, s := range g.others {
		clock.Await(ctx, s.Current())
	}
}

// strayAddresses describes the overlaps that the config does not show: local addresses in another cluster's ranges.
func (g *globalExchange) strayAddresses() (all []string) {
	addresses := g.objects.registry.Addresses()
	slices.SortFunc(addresses, netip.Addr.Compare)
	for _, s := range g.others {
		if i := slices.IndexFunc(addresses, s.Owns); i >= 0 {
			all = append(all, fmt.Sprintf("cluster %s has a pod or Service at %s, in the podRanges of cluster %s",
				g.own.Name, addresses[i], s.Name))
		}
	}
	return all
}

// withRemoteEndpoints returns the published destinations that have remote endpoints, sorted by name.
func (g *globalExchange) withRemoteEndpoints() (all []*chanceryv1.GlobalService) {
	offered := map[string]bool{}
	for _, s := range g.others {
		for service := range s.All() {
			offered[service] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(offered)) {
		r, _ := g.table.Get(name)
		if r.AsDestination() == nil {
			continue
		}
		service := &chanceryv1.GlobalService{Name: name, Cluster: g.own.Name, RemoteEndpoints: map[string]uint32{}}
		for _, p := range r.AsDestination().Ports {
			for _, e := range p.Endpoints {
				if !e.NotReady {
					service.LocalEndpoints++
				}
			}
			for _, e := range p.Remote {
				service.RemoteEndpoints[e.Cluster]++
			}
		}
		if len(service.RemoteEndpoints) > 0 {
			all = append(all, service)
		}
	}
	return all
}

// touch has those of some Services derived again that are global in this cluster.
func (g *globalExchange) touch(services []string) {
	isGlobal := func(n registry.Name) bool { return g.globalService(n) != nil }
	if names := collect.Filter(collect.Map(services, nameOf), isGlobal); len(names) > 0 {
		g.watch.Touch(names...)
	}
}
