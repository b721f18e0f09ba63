package mesh

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// Range is a network in which the mesh may have addresses. Agents need no server to decide about other addresses.
type Range struct {
	Prefix netip.Prefix
	// Namespace is set if the addresses count only for that namespace's clients. A tenant can list any address, and
	// must not make the connections of other namespaces depend on a server.
	Namespace string
}

// RangeOf returns the range that contains an address: its /16 for IPv4, and its /32 for IPv6. namespace limits the
// range to that namespace's clients, unless it is empty.
func RangeOf(ip netip.Addr, namespace string) Range {
	bits := 32
	if ip = ip.Unmap().WithZone(""); ip.Is4() {
		bits = 16
	}
	return Range{netip.PrefixFrom(ip, bits).Masked(), namespace}
}

// RangesOf returns the distinct ranges of the addresses that clients may dial, or must not reach, at a destination.
func RangesOf(d *Destination) []Range {
	var all []Range
	add := func(byCluster map[string][]netip.Addr, namespace string) {
		for _, addresses := range byCluster {
			for _, ip := range addresses {
				all = append(all, RangeOf(ip, namespace))
			}
		}
	}
	own, _, _ := strings.Cut(d.Name, "/")
	add(d.Addresses, "")
	add(d.Blocked, "")
	add(d.LocalAddresses, own)
	for _, p := range d.Ports {
		if !d.Headless {
			break
		}
		for _, e := range p.Endpoints {
			if ip, err := netip.ParseAddr(e.Address); err == nil && e.Local {
				all = append(all, RangeOf(ip, own))
			} else if err == nil {
				all = append(all, RangeOf(ip, ""))
			}
		}
	}
	slices.SortFunc(all, func(a, b Range) int {
		return cmp.Or(a.Prefix.Compare(b.Prefix), cmp.Compare(a.Namespace, b.Namespace))
	})
	return slices.Clone(slices.Compact(all))
}

// Key returns the key that announces the range in a partial table, such as "range:10.1.0.0/16@shop".
func (r Range) Key() string {
	if r.Namespace == "" {
		return rangePrefix + r.Prefix.String()
	}
	return rangePrefix + r.Prefix.String() + "@" + r.Namespace
}

// ParseRangeKey reports whether a key is that of a Range, and returns the range.
func ParseRangeKey(key string) (Range, bool) {
	text, ok := strings.CutPrefix(key, rangePrefix)
	if !ok {
		return Range{}, false
	}
	network, namespace, _ := strings.Cut(text, "@")
	p, err := netip.ParsePrefix(network)
	return Range{p, namespace}, err == nil
}
