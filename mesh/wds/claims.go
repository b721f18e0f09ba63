package wds

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/mesh/registry"
)

// claim is a pod's or a Service's use of an address on the view's network. ztunnel would resolve a conflict by the
// order of arrival, so the view gives each address to one object.
type claim struct {
	registry.Key
	address      netip.Addr
	local, ready bool
	created      time.Time
}

// compare orders the claims to one address, the winner first. Clusters often use the same ranges, so local objects come
// first. Then ready objects come first, and among them the oldest, so that a later object cannot displace one. Among
// pods that are not ready, the newest wins, because the address has been passed on to it. Services count as ready.
func (c claim) compare(o claim) int {
	first := map[bool]int{true: -1} // sorts true before false
	age := c.created.Compare(o.created)
	if !c.ready {
		age = -age
	}
	return cmp.Or(first[c.local]-first[o.local], first[c.ready]-first[o.ready], age,
		first[c.Kind == registry.Services]-first[o.Kind == registry.Services], c.Name.Compare(o.Name),
		strings.Compare(c.Cluster, o.Cluster))
}

// claims indexes all claims of a view, by address and by object.
type claims struct {
	scope    *clusterScope
	warnings *warnings

	on map[netip.Addr][]claim   // sorted by claim.compare, so the first is the owner's
	by map[registry.Key][]claim // a Service's key has no cluster
	// ofEntries are the single addresses that entries ask for. True means that other clusters' objects must not
	// have it.
	ofEntries map[netip.Addr]bool
}

// set replaces the claims of an object, and adds the old and new addresses to changed.
func (c *claims) set(key registry.Key, next []claim, changed map[netip.Addr]bool) {
	if slices.Equal(c.by[key], next) {
		return
	}
	for _, old := range c.by[key] {
		a := old.address
		c.on[a] = slices.DeleteFunc(c.on[a], func(x claim) bool { return x.Key == old.Key })
		if len(c.on[a]) == 0 {
			delete(c.on, a)
		}
		changed[a] = true
	}
	for _, one := range next {
		i, _ := slices.BinarySearchFunc(c.on[one.address], one, claim.compare)
		c.on[one.address] = slices.Insert(c.on[one.address], i, one)
		changed[one.address] = true
	}
	c.by[key] = next
	if next == nil {
		delete(c.by, key)
	}
}

// owns reports whether an object may have an address.
func (c *claims) owns(key registry.Key, a netip.Addr) bool {
	return len(c.on[a]) == 0 || c.on[a][0].Key == key
}

// update records the addresses of the changed Services and pods, and adds the objects that claim the same
// addresses to services and pods, to be rebuilt. It returns the addresses whose claims have changed.
func (c *claims) update(services map[registry.Name]bool, pods map[registry.Key]bool) map[netip.Addr]bool {
	changed := map[netip.Addr]bool{}
	add := func(to []claim, o *registry.Object, addresses []netip.Addr, ready bool) []claim {
		for _, a := range addresses {
			if c.scope.reachable(o.Cluster) {
				to = append(to, claim{o.Key, a, c.scope.local(o.Cluster), ready, o.Created})
			}
		}
		return to
	}
	for name := range services {
		var next []claim
		instances, _ := c.scope.instances(name)
		for _, in := range instances {
			next = add(next, in.Object, in.Addresses, true)
		}
		c.set(registry.Key{Kind: registry.Services, Name: name}, next, changed)
	}
	for key := range pods {
		var next []claim
		if o := c.scope.config.Registry.Get(key); o != nil {
			if pod := o.Value.(*registry.Pod); !pod.HostNetwork {
				next = add(nil, o, pod.Addresses, pod.Ready)
			}
		}
		c.set(key, next, changed)
	}
	for a := range changed {
		c.mark(a, services, pods)
	}
	return changed
}

// mark adds the objects that claim an address to services or pods, to be rebuilt.
func (c *claims) mark(a netip.Addr, services map[registry.Name]bool, pods map[registry.Key]bool) {
	for _, one := range c.on[a] {
		if one.Kind == registry.Services {
			services[one.Name] = true
		} else {
			pods[one.Key] = true
		}
	}
}

// keeps reports whether an object may have an address, and warns if another object of its own cluster owns it. An
// object of another cluster also loses the address to an entry that applies to all clients; see entryKeeps.
func (c *claims) keeps(o *registry.Object, a netip.Addr) bool {
	if !c.scope.local(o.Cluster) && c.ofEntries[a] {
		return false
	}
	if c.owns(o.Key, a) {
		return true
	}
	if owner := c.on[a][0]; owner.Cluster == o.Cluster {
		c.warnings.add(o, "its address %s belongs to %s %s", a, owner.Kind.Kind, owner.Name)
	}
	return false
}

// entryKeeps reports whether an entry may have an address. An entry that applies to all clients takes the address from
// another cluster's Service or pod, which would otherwise lead connections past the entry's waypoint.
func (c *claims) entryKeeps(o *registry.Object, a netip.Addr) bool {
	public := o.Namespace == c.scope.config.rootNamespace() && !o.Value.(*registry.Entry).Private
	c.ofEntries[a] = c.ofEntries[a] || public
	if on := c.on[a]; public && len(on) > 0 && !on[0].local {
		return true
	}
	return c.keeps(o, a)
}
