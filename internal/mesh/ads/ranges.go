package ads

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/mesh"
)

// Envoy remembers every name that it has asked for. So that a client of the internet does not make it grow, a proxy
// asks only about the addresses that are not public, and about the public ranges in which the mesh has an address.
// Beyond maxRanges of those, it asks about every address.
const maxRanges = 1024

var (
	// privateRanges are all that are not global unicast on the internet (RFC 6890).
	privateRanges = prefixes("0.0.0.0/8", "10.0.0.0/8", "100.64.0.0/10", "127.0.0.0/8", "169.254.0.0/16",
		"172.16.0.0/12", "192.0.0.0/24", "192.0.2.0/24", "192.168.0.0/16", "198.18.0.0/15", "198.51.100.0/24",
		"203.0.113.0/24", "224.0.0.0/3", "::/3", "2001:db8::/32", "4000::/2", "8000::/1")
	allRanges = prefixes("0.0.0.0/0", "::/0")
)

func prefixes(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

// ranges counts the mesh's addresses in each public range.
type ranges struct {
	counts map[netip.Prefix]int
	stale  bool
	list   []netip.Prefix // as of the last call of settle
}

// add counts an address n more times.
func (r *ranges) add(ip netip.Addr, n int) {
	ip = ip.Unmap().WithZone("")
	if !ip.IsValid() || slices.ContainsFunc(privateRanges, func(p netip.Prefix) bool { return p.Contains(ip) }) {
		return
	}
	r.addRange(mesh.RangeOf(ip), n)
}

// addRange counts a result of mesh.RangeOf n more times, unless all of it is private.
func (r *ranges) addRange(p netip.Prefix, n int) {
	if slices.ContainsFunc(privateRanges, func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Overlaps(p) }) {
		return
	}
	if r.counts == nil {
		r.counts = map[netip.Prefix]int{}
	}
	before := len(r.counts)
	if r.counts[p] += n; r.counts[p] <= 0 {
		delete(r.counts, p)
	}
	r.stale = r.stale || len(r.counts) != before
}

func (r *ranges) settle() {
	switch {
	case len(r.counts) > maxRanges:
		r.list = allRanges
	case r.stale:
		r.list = slices.SortedFunc(maps.Keys(r.counts), netip.Prefix.Compare)
	}
	r.stale = false
}

// publicRanges returns the public ranges that proxies must ask about. Callers must not change them.
func (c *catalog) publicRanges() []netip.Prefix {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.ranges.list
}
