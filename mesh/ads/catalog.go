package ads

import (
	"context"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// maxVariants bounds the views that are cached for one version of a destination.
const maxVariants = 128

// entry is one version of a destination, or the settings, with the resources derived from it so far.
type entry struct {
	settings    *mesh.Settings
	destination *mesh.Destination
	// addresses are the destination's addresses that apply in all namespaces, without those that it has lost to another
	// destination; see claims.
	addresses []dialed

	mu       sync.Mutex // guards variants
	variants []variant
}

// variant caches the resources for one view of a destination in one style. The view is what Destination.For returns.
type variant struct {
	view      *mesh.Destination
	style     *style
	resources *resources
}

// resourcesFor returns a client's resources. Clients with the same view of the destination and the same style share
// them.
func (e *entry) resourcesFor(c mesh.Client, s *style) *resources {
	view := e.destination.For(c)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.variants {
		if v.style.equal(s) && (v.view == view || reflect.DeepEqual(v.view, view)) {
			return v.resources
		}
	}
	if len(e.variants) == maxVariants {
		e.variants = slices.Delete(e.variants, 0, 1)
	}
	r := outbound(view, *s)
	e.variants = append(e.variants, variant{view, s, r})
	return r
}

func (s *style) equal(o *style) bool { return s.explicit == o.explicit && s.trust.equal(&o.trust) }

// catalog is the agent's index of the mesh table, which all its proxies share. It finds destinations by name and by
// address.
type catalog struct {
	entries notify.Table[*entry] // by destination name, and one for mesh.SettingsKey
	cluster atomic.Value         // the name of the agent's cluster, or ""
	applied notify.Signal        // notified after each call of apply

	mu           sync.RWMutex // guards the rest, which only run writes
	node, zone   string       // the agent's, or ""
	destinations map[string]*mesh.Destination
	claims       claims
	blocked      map[netip.Addr]int // how many destinations block each address
	pods         map[mesh.PodAddress]*mesh.Pod
	ranges       ranges
	coverage     coverage
	// delayed holds the destinations whose change of transport is being delayed; see clientDelay.
	delayed     map[string]delay[mesh.Destination]
	delayedPods map[mesh.PodAddress]delay[mesh.Pod]
}

// delay is the latest version of a destination or pod, and when it takes effect.
type delay[T any] struct {
	latest *T
	until  time.Time
}

// run applies the table's changes until ctx is canceled. While changes are delayed, it also polls for those that are
// due.
func (c *catalog) run(ctx context.Context, table *mesh.Table) {
	var version uint64
	for {
		u, changed := table.Since(version)
		version = u.Version
		if version != 0 { // the table has received data
			c.apply(u)
		}
		var due <-chan time.Time
		if len(c.delayed)+len(c.delayedPods) > 0 {
			due = time.After(clientDelay / 10)
		}
		select {
		case <-changed:
		case <-due:
		case <-ctx.Done():
			return
		}
	}
}

// apply updates the indexes, puts the delayed changes that are due into effect, and publishes the entries that changed.
func (c *catalog) apply(u notify.Update[*mesh.Resource]) {
	defer c.applied.Notify()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.destinations == nil {
		c.destinations = map[string]*mesh.Destination{}
		c.claims = newClaims()
		c.delayed = map[string]delay[mesh.Destination]{}
		c.pods = map[mesh.PodAddress]*mesh.Pod{}
		c.delayedPods = map[mesh.PodAddress]delay[mesh.Pod]{}
		c.blocked = map[netip.Addr]int{}
		c.coverage = coverage{}
		c.ranges = ranges{}
	}
	put := map[string]*entry{}
	dirty := map[string]bool{} // the destinations whose entries must be rebuilt or removed
	now := time.Now()
	if c.clusterName() == "" {
		c.cluster.Store(anyCluster(u.Put))
	}
	if u.Full {
		u.Removed = append(u.Removed, c.missingFrom(u.Put)...)
	}
	c.locate(u, dirty)
	for _, name := range u.Removed {
		switch a, isPod := mesh.ParsePodKey(name); {
		case isPod:
			c.setPod(a, nil, now)
		case mesh.IsMark(name):
			c.setMark(name, false)
		case name == mesh.SettingsKey:
			put[name] = &entry{settings: new(mesh.Settings)}
		default:
			delete(c.delayed, name)
			c.set(name, nil, dirty)
		}
	}
	for name, r := range u.Put {
		switch a, isPod := mesh.ParsePodKey(name); {
		case r.Settings != nil:
			put[name] = &entry{settings: r.Settings}
		case r.Destination != nil:
			c.set(name, c.delay(name, r.Destination, now), dirty)
		case isPod && r.Reserved:
			c.setPod(a, reservedAddress, now)
		case isPod:
			c.setPod(a, r.Pod, now)
		case mesh.IsMark(name):
			c.setMark(name, true)
		}
	}
	for a, d := range c.delayedPods {
		c.setPod(a, d.latest, now) // it keeps delaying a change that is not due
	}
	for name, d := range c.delayed {
		if !now.Before(d.until) {
			delete(c.delayed, name)
			c.set(name, d.latest, dirty)
		}
	}
	var removed []string
	for name := range dirty {
		d := c.destinations[name]
		if d == nil {
			removed = append(removed, name)
			continue
		}
		put[name] = &entry{
			destination: onNode(d, c.node, c.zone), addresses: c.claims.won(addressesOf(d, c.clusterName())),
		}
	}
	if u.Full && put[mesh.SettingsKey] == nil {
		put[mesh.SettingsKey] = &entry{settings: new(mesh.Settings)}
	}
	c.ranges.updateLists()
	c.entries.Apply(put, removed)
}

// locate takes in the agent's node and zone, and marks the destinations that depend on them if they have changed.
func (c *catalog) locate(u notify.Update[*mesh.Resource], dirty map[string]bool) {
	node := c.node
	zone := c.zone
	// A server that does not know the node sends none, and the agent has not moved.
	if r := u.Put[mesh.NodeKey]; r != nil {
		node = r.Node
	}
	if r := u.Put[mesh.ZoneKey(node)]; r != nil {
		zone = r.Zone
	} else if u.Full || slices.Contains(u.Removed, mesh.ZoneKey(node)) {
		zone = ""
	}
	if node == c.node && zone == c.zone {
		return
	}
	c.node = node
	c.zone = zone
	for name, d := range c.destinations {
		if d.NodeLocal || d.Hinted {
			dirty[name] = true
		}
	}
}

// missingFrom returns the keys that the catalog has and a full snapshot of the table lacks. The caller holds mu.
func (c *catalog) missingFrom(table map[string]*mesh.Resource) (keys []string) {
	check := func(key string) {
		if table[key] == nil {
			keys = append(keys, key)
		}
	}
	for name := range c.destinations {
		check(name)
	}
	for key := range c.coverage {
		check(key)
	}
	for a := range c.pods {
		check(a.Key())
	}
	return keys
}

// known reports whether a server has sent the table. From then on, there are always settings.
func (c *catalog) known() bool {
	_, ok := c.entries.Get(mesh.SettingsKey)
	return ok
}

func (c *catalog) clusterName() string { return c.cluster.Load().(string) }

// anyCluster returns a cluster that destinations name, or "". A server accepts an agent without a cluster name only if
// it knows a single cluster, so that is the agent's.
func anyCluster(all map[string]*mesh.Resource) string {
	for key, r := range all {
		if a, ok := mesh.ParsePodKey(key); ok && a.Cluster != "" {
			return a.Cluster
		} else if r.Destination == nil {
			continue
		}
		for name := range r.Destination.Addresses {
			if name != "" {
				return name
			}
		}
		for _, p := range r.Destination.Ports {
			for _, e := range p.Endpoints {
				if e.Cluster != "" {
					return e.Cluster
				}
			}
		}
	}
	return ""
}

// delay returns the version of a destination to serve now. If endpoints of d have switched to or from mTLS, that
// version keeps their previous transports, and d is recorded to take effect after clientDelay. A further change does
// not extend a running delay.
func (c *catalog) delay(name string, d *mesh.Destination, now time.Time) *mesh.Destination {
	var kept *mesh.Destination
	if previous := c.destinations[name]; previous != nil {
		kept = keepTransports(previous, d)
	}
	if kept == nil {
		delete(c.delayed, name)
		return d
	}
	until := now.Add(clientDelay)
	if running, ok := c.delayed[name]; ok {
		until = running.until
	}
	c.delayed[name] = delay[mesh.Destination]{d, until}
	return kept
}

// set replaces or, with nil, removes a destination. It adds the destination to dirty, and also all others that gain or
// lose an address.
func (c *catalog) set(name string, d *mesh.Destination, dirty map[string]bool) {
	dirty[name] = true
	c.block(c.destinations[name], -1)
	c.block(d, 1)
	for _, a := range addressesOf(c.destinations[name], c.clusterName()) {
		c.claims.change(a, false, dirty)
		c.ranges.add(a.address.Addr(), a.namespace(), -1)
	}
	for _, a := range addressesOf(d, c.clusterName()) {
		c.claims.change(a, true, dirty)
		c.ranges.add(a.address.Addr(), a.namespace(), 1)
	}
	c.destinations[name] = d
	if d == nil {
		delete(c.destinations, name)
	}
}
