package ads

import (
	"context"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
)

// maxVariants bounds the views that are cached for one version of a destination.
const maxVariants = 128

// entry is one version of a destination, or the settings, with the resources derived from it so far.
type entry struct {
	settings    *mesh.Settings
	destination *mesh.Destination
	addresses   []dialed // those that no other destination takes

	mu       sync.Mutex // guards variants
	variants []variant
}

type variant struct {
	seen      *mesh.Destination
	style     *style
	resources *resources
}

// resourcesFor returns a client's resources. Clients that see the destination alike get the same ones.
func (e *entry) resourcesFor(c mesh.Client, s *style) *resources {
	seen := e.destination.For(c)
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range e.variants {
		if v.style.equal(s) && (v.seen == seen || reflect.DeepEqual(v.seen, seen)) {
			return v.resources
		}
	}
	if len(e.variants) == maxVariants {
		e.variants = slices.Delete(e.variants, 0, 1)
	}
	r := outbound(seen, e.addresses, *s)
	e.variants = append(e.variants, variant{seen, s, r})
	return r
}

func (s *style) equal(o *style) bool {
	return s.captured == o.captured && s.noLog == o.noLog && slices.Equal(s.trust.Local, o.trust.Local) &&
		slices.Equal(s.trust.Former, o.trust.Former) && slices.Equal(s.trust.Federated, o.trust.Federated)
}

// catalog follows the mesh table for all proxies of an agent. Only the first two fields are used outside of run.
type catalog struct {
	entries feed.Table[*entry]
	cluster atomic.Value // the name of the agent's cluster, or ""

	destinations map[string]*mesh.Destination
	// claims lists the destinations that have an address, sorted. Envoy allows one listener for it: the first one's.
	claims map[netip.AddrPort][]string
	// delayed holds the destinations whose change of transport is being delayed; see clientDelay.
	delayed map[string]delay
}

type delay struct {
	latest *mesh.Destination
	until  time.Time
}

func (c *catalog) run(ctx context.Context, table *mesh.Table) {
	c.destinations, c.claims = map[string]*mesh.Destination{}, map[netip.AddrPort][]string{}
	c.delayed = map[string]delay{}
	var version uint64
	for {
		u, changed := table.Since(version)
		if version = u.Version; version != 0 {
			c.apply(u)
		}
		var due <-chan time.Time
		if len(c.delayed) > 0 {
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

func (c *catalog) apply(u feed.Update[*mesh.Resource]) {
	put, dirty, now := map[string]*entry{}, map[string]bool{}, time.Now()
	if c.clusterName() == "" {
		c.cluster.Store(anyCluster(u.Put))
	}
	if u.Full {
		for name := range c.destinations {
			if u.Put[name] == nil {
				u.Removed = append(u.Removed, name)
			}
		}
	}
	for _, name := range u.Removed {
		if name == mesh.SettingsKey {
			put[name] = &entry{settings: new(mesh.Settings)}
			continue
		}
		delete(c.delayed, name)
		c.set(name, nil, dirty)
	}
	for name, r := range u.Put {
		if r.Settings != nil {
			put[name] = &entry{settings: r.Settings}
		} else if r.Destination != nil {
			c.set(name, c.delay(name, r.Destination, now), dirty)
		}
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
		taken := func(a dialed) bool { return c.claims[a.address][0] != name }
		put[name] = &entry{destination: d, addresses: slices.DeleteFunc(c.addressesOf(d), taken)}
	}
	if u.Full && put[mesh.SettingsKey] == nil {
		put[mesh.SettingsKey] = &entry{settings: new(mesh.Settings)}
	}
	c.entries.Apply(put, removed)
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
	for _, r := range all {
		if r.Destination == nil {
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

// delay returns the version of a destination to serve now.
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
	c.delayed[name] = delay{d, until}
	return kept
}

// set replaces or, with nil, removes a destination. It marks it as dirty, and those that gain or lose an address.
func (c *catalog) set(name string, d *mesh.Destination, dirty map[string]bool) {
	dirty[name] = true
	claim := func(a netip.AddrPort, add bool) {
		names := c.claims[a]
		if i, found := slices.BinarySearch(names, name); add && !found {
			names = slices.Insert(names, i, name)
		} else if !add && found {
			names = slices.Delete(names, i, i+1)
		}
		for _, other := range names[:min(len(names), 2)] {
			dirty[other] = true
		}
		if c.claims[a] = names; len(names) == 0 {
			delete(c.claims, a)
		}
	}
	for _, a := range c.addressesOf(c.destinations[name]) {
		claim(a.address, false)
	}
	for _, a := range c.addressesOf(d) {
		claim(a.address, true)
	}
	if c.destinations[name] = d; d == nil {
		delete(c.destinations, name)
	}
}

// addressesOf returns the addresses of a destination in this cluster. They are the same for every client: one that may
// use no endpoint must still have the listener, or its traffic would pass through.
func (c *catalog) addressesOf(d *mesh.Destination) (out []dialed) {
	if d == nil {
		return nil
	}
	seen := map[netip.AddrPort]bool{}
	add := func(ip netip.Addr, port, of uint16, direct bool) {
		a := netip.AddrPortFrom(ip, port)
		// Envoy would take an unspecified address for all addresses, and the proxy's own listeners are on loopback.
		if ip.IsValid() && !ip.IsUnspecified() && !(ip.IsLoopback() && port == OutboundPort) && !seen[a] {
			seen[a], out = true, append(out, dialed{a, of, direct})
		}
	}
	for _, p := range d.Ports {
		for _, ip := range slices.Concat(d.Addresses[""], d.Addresses[c.clusterName()]) {
			add(ip, p.Number, p.Number, false)
		}
		for _, e := range p.Endpoints {
			if d.Headless && (e.Cluster == "" || e.Cluster == c.clusterName()) {
				ip, _ := netip.ParseAddr(e.Address)
				add(ip, e.Port, p.Number, true)
			}
		}
	}
	return out
}
