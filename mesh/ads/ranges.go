package ads

import (
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// Envoy remembers every cluster name that it has requested, so an application that dials many internet addresses would
// make its memory grow. A proxy therefore requests clusters only for private addresses, and for the public ranges in
// which the mesh has an address. If there are more than maxRanges such ranges, it requests one for every address.
const maxRanges = 1024

var (
	// privateRanges are all that are not global unicast on the internet (RFC 6890).
	privateRanges = prefixes("0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16",
		"172.16.0.0/12", "192.0.0.0/24", "192.0.2.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24",
		"203.0.113.0/24", "224.0.0.0/3", "::/3", "2001:db8::/32", "4000::/2", "8000::/1")
	// localRanges lead to the pod itself or to its link, or could stand for another IPv4 address.
	localRanges = prefixes("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "::/80", "fe80::/10")
	allRanges   = prefixes("0.0.0.0/0", "::/0")
)

func prefixes(texts ...string) []netip.Prefix {
	return collect.Map(texts, netip.MustParsePrefix)
}

// ranges counts the mesh's addresses in each public range, by mesh.Range.Namespace.
type ranges map[string]*rangeCounts

type rangeCounts struct {
	counts map[netip.Prefix]int
	stale  bool           // counts has gained or lost a range since list was built
	list   []netip.Prefix // as of the last call of updateList
	// merged returns list with the ranges of all namespaces. The namespace's proxies share the result.
	merged func() []netip.Prefix
}

// add adds n to the count of a public address's range. The count applies to the clients of a namespace or, with "", to
// all clients.
func (r ranges) add(ip netip.Addr, namespace string, n int) {
	ip = ip.Unmap().WithZone("")
	if !ip.IsValid() || slices.ContainsFunc(privateRanges, func(p netip.Prefix) bool { return p.Contains(ip) }) {
		return
	}
	r.addRange(mesh.RangeOf(ip, namespace), n)
}

// addRange adds n to the count of a range, unless all of it is private.
func (r ranges) addRange(in mesh.Range, n int) {
	p := in.Prefix
	if slices.ContainsFunc(privateRanges, func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Overlaps(p) }) {
		return
	}
	c := r[in.Namespace]
	if c == nil {
		c = &rangeCounts{counts: map[netip.Prefix]int{}}
		r[in.Namespace] = c
	}
	before := len(c.counts)
	c.counts[p] += n
	if c.counts[p] <= 0 {
		delete(c.counts, p)
	}
	c.stale = c.stale || len(c.counts) != before
}

// updateLists rebuilds the lists that ranges.of returns, after ranges were added or removed.
func (r ranges) updateLists() {
	var shared []netip.Prefix
	sharedChanged := false
	if c := r[""]; c != nil {
		sharedChanged = c.updateList()
		shared = c.list
	}
	for namespace, c := range r {
		if len(c.counts) == 0 {
			delete(r, namespace)
		} else if c.updateList() || sharedChanged || c.merged == nil {
			own := c.list
			c.merged = sync.OnceValue(func() []netip.Prefix { return merge(shared, own) })
		}
	}
}

// updateList rebuilds the list if it is stale, and reports whether it may have changed.
func (c *rangeCounts) updateList() bool {
	if !c.stale {
		return false
	}
	c.stale = false
	c.list = allRanges
	if len(c.counts) <= maxRanges {
		c.list = slices.SortedFunc(maps.Keys(c.counts), netip.Prefix.Compare)
	}
	return true
}

// of returns the ranges that count for the clients of a namespace. Callers must not change them.
func (r ranges) of(namespace string) []netip.Prefix {
	if own := r[namespace]; own != nil {
		return own.merged()
	}
	if shared := r[""]; shared != nil {
		return shared.list
	}
	return nil
}

// merge returns the union of two lists, or allRanges if it has more than maxRanges.
func merge(shared, own []netip.Prefix) []netip.Prefix {
	both := slices.Concat(shared, own)
	slices.SortFunc(both, netip.Prefix.Compare)
	both = slices.Compact(both)
	if len(both) > maxRanges {
		return allRanges
	}
	return both
}

// publicRanges returns the public ranges for which the proxies of a namespace must request clusters.
func (c *catalog) publicRanges(namespace string) []netip.Prefix {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.ranges.of(namespace)
}
