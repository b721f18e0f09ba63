package wds

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
)

// privateMark starts the version of a service that only its own namespace may see.
const privateMark = "n."

// noAddress is the address of a host that has none, because ztunnel's DNS proxy would otherwise return the real one. It
// is the dummy address of RFC 7600.
var noAddress = netip.MustParsePrefix("192.0.0.8/32")

// entryBuilder builds the resources of ServiceEntries and WorkloadEntries. An entry is published only if it has a
// restriction, which means that it has a waypoint or requires HBONE, and only as a service without endpoints: its
// connections go to its waypoint, or fail.
type entryBuilder struct {
	scope     *clusterScope
	waypoints *waypointRouter
	claims    *claims
	warnings  *warnings

	keys    []string               // of their resources
	depends map[registry.Name]bool // the waypoints' Services whose endpoints the entries depend on
}

// affected reports whether the entries must be rebuilt. addresses are those whose claims have changed.
func (b *entryBuilder) affected(c registry.Changes, addresses map[netip.Addr]bool) bool {
	return c.Has(registry.ServiceEntries, registry.WorkloadEntries, registry.Namespaces) ||
		intersect(addresses, b.claims.ofEntries) || intersect(c.Services, b.depends)
}

// intersect reports whether two maps have a key in common, whatever its values.
func intersect[K comparable](x, y map[K]bool) bool {
	for key := range x {
		if _, has := y[key]; has {
			return true
		}
	}
	return false
}

// update rebuilds all entries, and adds the Services and pods that win or lose an address to them.
func (b *entryBuilder) update(batch batch, services map[registry.Name]bool, pods map[registry.Key]bool) {
	before := b.claims.ofEntries
	defer b.warnings.finish(registry.Key{Kind: registry.ServiceEntries})
	b.claims.ofEntries = map[netip.Addr]bool{}
	b.depends = map[registry.Name]bool{}
	objects := b.scope.config.Registry
	all := slices.Concat(objects.List(registry.ServiceEntries), objects.List(registry.WorkloadEntries))
	slices.SortStableFunc(all, func(x, y *registry.Object) int { return x.Created.Compare(y.Created) })
	taken := map[registry.Name]bool{}
	var resources []*Resource
	for _, o := range all {
		if !b.scope.local(o.Cluster) {
			continue
		}
		for _, s := range b.build(o, taken) {
			r := serviceResource(s)
			if s.Visibility == istioworkload.Service_NAMESPACE {
				r.Version = privateMark + r.Version
			}
			resources = append(resources, r)
		}
	}
	b.keys = batch.replace(b.keys, resources)
	for _, addresses := range []map[netip.Addr]bool{before, b.claims.ofEntries} {
		for a := range addresses {
			if before[a] != b.claims.ofEntries[a] {
				b.claims.mark(a, services, pods)
			}
		}
	}
}

// restrict returns the fields that all services of an entry have, or nil if it has no restriction.
func (b *entryBuilder) restrict(o *registry.Object, e *registry.Entry) *istioworkload.Service {
	s := &istioworkload.Service{Name: o.Name.Name, Namespace: o.Namespace}
	limit := sameCluster
	if b.scope.config.SingleCluster {
		limit = anywhere
	}
	labeled := *o
	labeled.Labels = e.Labels
	if o.Kind == registry.ServiceEntries {
		var built service
		b.waypoints.setWaypoints(&built, s, []registry.Instance{{Object: &labeled}}, limit)
		for _, name := range built.depends {
			b.depends[name] = true
		}
	} else if u, ok := b.waypoints.waypointFor(&labeled, forWorkloads); ok {
		s.Waypoint = b.waypoints.required(u, limit)
	}
	switch {
	case s.Waypoint == nil && !e.Tunnel:
		return nil
	case s.Waypoint == nil:
		b.warnings.add(o, "connections fail: it requires HBONE, which ztunnel uses only for pods and waypoints")
	case e.Unreadable:
		b.warnings.add(o, "connections fail: it is invalid: %v", o.Warnings)
		s.Waypoint = nil
		s.WeightedWaypoints = nil
	}
	if o.Namespace != b.scope.config.rootNamespace() || e.Private {
		s.Visibility = istioworkload.Service_NAMESPACE
		if !e.Private {
			b.warnings.add(o, "it applies only to clients in its namespace, with ztunnel 1.31 or later; "+
				"move it to %s, or set exportTo: [\".\"]", b.scope.config.rootNamespace())
		}
	}
	return s
}

// build returns a service for each host of an entry. It skips the hosts in taken, which older entries have, and
// adds its own. Addresses that end up without a host get a service with a made-up name under .invalid.
func (b *entryBuilder) build(o *registry.Object, taken map[registry.Name]bool) (services []*istioworkload.Service) {
	e := o.Value.(*registry.Entry)
	common := b.restrict(o, e)
	if common == nil {
		return nil
	}
	// add appends a service. A closed one has neither a waypoint nor endpoints, so connections to it fail.
	add := func(host string, prefixes []netip.Prefix, closed bool) {
		s := proto.CloneOf(common)
		s.Hostname = host
		s.Addresses = b.freeAddresses(o, prefixes)
		if closed {
			s.Waypoint = nil
			s.WeightedWaypoints = nil
		}
		services = append(services, s)
	}
	// Only the first host has all addresses, so that the size is not the product of the two lists.
	addresses := e.Addresses
	unnamed := maps.Clone(e.Allocated)
	for _, host := range e.Hosts {
		name := registry.Name{Namespace: o.Namespace, Name: host}
		if !b.publishable(host) || taken[name] {
			continue
		}
		taken[name] = true
		delete(unnamed, host)
		if own := slices.Concat(addresses, e.Allocated[host]); len(own) > 0 {
			add(host, own, false)
		} else {
			b.warnings.add(o, "connections to %s fail, if ztunnel resolves it: it has no address in spec or status", host)
			add(host, []netip.Prefix{noAddress}, true)
		}
		addresses = addresses[:min(len(addresses), 1)]
	}
	var rest []netip.Prefix
	if services == nil {
		rest = slices.Clone(e.Addresses)
	}
	for _, host := range slices.Sorted(maps.Keys(unnamed)) {
		rest = append(rest, unnamed[host]...)
	}
	if len(rest) > 0 {
		add(digest([]byte(o.Cluster+"/"+o.Name.Name))+"."+strings.ToLower(o.Kind.Kind)+".invalid", rest, false)
	}
	return services
}

// publishable reports whether a host is valid, and cannot be the name of a Service, a twin or an unusable waypoint.
func (b *entryBuilder) publishable(host string) bool {
	return len(validation.IsDNS1123Subdomain(strings.TrimPrefix(strings.ToLower(host), "*."))) == 0 &&
		!strings.Contains(host+".", ".svc.") && !strings.HasSuffix("."+host, "."+b.scope.config.ClusterDomain) &&
		!strings.HasSuffix(host, ".invalid")
}

// freeAddresses leaves out the addresses of Services and pods. A range may cover some: ztunnel prefers an exact match.
func (b *entryBuilder) freeAddresses(
	o *registry.Object, prefixes []netip.Prefix,
) (all []*istioworkload.NetworkAddress) {
	for _, p := range prefixes {
		a := &istioworkload.NetworkAddress{Network: b.scope.network(b.scope.cluster), Address: p.Addr().AsSlice()}
		if !p.IsSingleIP() {
			a.Length = new(uint32(p.Bits()))
		} else if !b.claims.entryKeeps(o, p.Addr()) {
			continue
		}
		all = append(all, a)
	}
	return all
}

func (c *Config) rootNamespace() string { return cmp.Or(c.RootNamespace, "istio-system") }
