package ads

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// Several destinations can have the same address and port. Each of them then has a claim to it, and this file decides
// which one gets the traffic. A shared claim applies to all clients, and a local one only to the clients in the
// destination's namespace.

// precedence orders the destinations that have the same address. The first one gets it.
type precedence int

const (
	externalAddress precedence = iota // of an external destination, which only admins define
	serviceAddress                    // of a Service
	yieldedAddress                    // of a Service that yields it to one of another namespace
	endpointAddress                   // of an endpoint of a headless Service
	outsideAddress                    // of a ServiceEntry
	// The rest count only for the clients of the destination's namespace.
	localServiceAddress
	localAddress // of an endpoint
	localOutsideAddress
)

// direct reports whether the address is an endpoint's own.
func (p precedence) direct() bool { return p == endpointAddress || p == localAddress }

// claim is a destination's claim to an address.
type claim struct {
	dialed
	claimant
}

// claimant is the port of a destination that claims an address.
type claimant struct {
	precedence precedence
	name       string // the destination's name
	of         uint16 // the destination's port
}

func (c claimant) compare(o claimant) int {
	return cmp.Or(cmp.Compare(c.precedence, o.precedence), cmp.Compare(c.name, o.name))
}

// namespace returns the namespace for whose clients the claim counts, or "" if it counts for all.
func (c claimant) namespace() string {
	if c.precedence < localServiceAddress {
		return ""
	}
	return mesh.NamespaceOf(c.name)
}

// claims holds the sorted claimants of each address.
type claims struct {
	shared map[netip.AddrPort][]claimant
	local  map[netip.AddrPort]map[string][]claimant // by namespace
}

func newClaims() claims {
	return claims{map[netip.AddrPort][]claimant{}, map[netip.AddrPort]map[string][]claimant{}}
}

// change adds or removes a claim, and marks the destinations that may gain or lose the address.
func (cs claims) change(c claim, add bool, dirty map[string]bool) {
	namespace := c.namespace()
	if namespace == "" {
		changeClaimant(cs.shared, c.address, c.claimant, add, dirty)
		// The first shared claim may have come or gone, which affects the best local claim of each namespace.
		if len(cs.shared[c.address]) <= 1 {
			for _, list := range cs.local[c.address] {
				dirty[list[0].name] = true
			}
		}
		return
	}
	if cs.local[c.address] == nil {
		cs.local[c.address] = map[string][]claimant{}
	}
	changeClaimant(cs.local[c.address], namespace, c.claimant, add, dirty)
	if len(cs.local[c.address]) == 0 {
		delete(cs.local, c.address)
	}
}

// changeClaimant adds a claimant to the sorted list under key, or removes it. Only the first two of the resulting list
// can have gained or lost the address, so only their destinations are added to dirty.
func changeClaimant[K comparable](lists map[K][]claimant, key K, c claimant, add bool, dirty map[string]bool) {
	list := lists[key]
	if i, found := slices.BinarySearchFunc(list, c, claimant.compare); add && !found {
		list = slices.Insert(list, i, c)
	} else if !add && found {
		list = slices.Delete(list, i, i+1)
	}
	for _, other := range list[:min(len(list), 2)] {
		dirty[other.name] = true
	}
	lists[key] = list
	if len(list) == 0 {
		delete(lists, key)
	}
}

// of returns the claimants that count for the clients of a namespace. An address that a ServiceEntry opens for all
// yields to the namespace's own service there, which may need mTLS.
func (cs claims) of(a netip.AddrPort, namespace string) []claimant {
	shared := cs.shared[a]
	local := cs.local[a][namespace]
	if len(shared) == 0 {
		return local
	}
	if shared[0].precedence == outsideAddress && len(local) > 0 && local[0].precedence != localOutsideAddress {
		return local
	}
	return shared
}

// won returns the addresses of those claims that come first among the shared claims.
func (cs claims) won(all []claim) (shared []dialed) {
	for _, c := range all {
		if list := cs.shared[c.address]; len(list) > 0 && list[0] == c.claimant {
			shared = append(shared, c.dialed)
		}
	}
	return shared
}

// addressesOf returns the addresses of a destination in a cluster. They do not depend on rules or permissions: a client
// that may use no endpoint must still know the address, or its traffic would pass through.
func addressesOf(d *mesh.Destination, cluster string) (out []claim) {
	if d == nil {
		return nil
	}
	seen := map[netip.AddrPort]bool{}
	yields := collect.Set(d.Yields, func(a netip.AddrPort) netip.AddrPort { return a })
	add := func(ip netip.Addr, port, servicePort uint16, p precedence) {
		a := netip.AddrPortFrom(ip, port)
		if p == serviceAddress && yields[a] {
			p = yieldedAddress
		}
		// Envoy would take an unspecified address for all addresses, and the proxy's own listeners are on loopback.
		isProxy := ip.IsLoopback() && port == OutboundPort
		if ip.IsValid() && !ip.IsUnspecified() && !isProxy && !seen[a] {
			seen[a] = true
			at := dialed{address: a, port: servicePort, direct: p.direct()}
			out = append(out, claim{at, claimant{p, d.Name, servicePort}})
		}
	}
	sharedRank := serviceAddress
	localRank := localServiceAddress
	if d.External != nil {
		sharedRank = externalAddress
	} else if d.Outside != nil {
		sharedRank = outsideAddress
		localRank = localOutsideAddress
	}
	for _, p := range d.Ports {
		for _, ip := range slices.Concat(d.Addresses[""], d.Addresses[cluster]) {
			add(ip, p.Number, p.Number, sharedRank)
		}
		for _, ip := range slices.Concat(d.LocalAddresses[""], d.LocalAddresses[cluster]) {
			add(ip, p.Number, p.Number, localRank)
		}
		for _, e := range p.Endpoints {
			if !d.Headless || (e.Cluster != "" && e.Cluster != cluster) {
				continue
			}
			if ip, _ := netip.ParseAddr(e.Address); e.Local {
				add(ip, e.Port, p.Number, localAddress)
			} else {
				add(ip, e.Port, p.Number, endpointAddress)
			}
		}
	}
	return out
}
