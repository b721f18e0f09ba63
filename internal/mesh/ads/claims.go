package ads

import (
	"cmp"
	"net/netip"
	"slices"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/lib/lists"
	"github.com/chancery-project/chancery/internal/mesh"
)

// precedence orders the destinations that have the same address. Envoy allows one listener for it: the first one's.
type precedence int

const (
	externalAddress precedence = iota // only admins define these
	serviceAddress
	yieldedAddress
	endpointAddress
	outsideAddress // of a ServiceEntry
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

type claimant struct {
	precedence precedence
	name       string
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
	if lists[key] = list; len(list) == 0 {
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

// won returns the addresses that a destination gets, for all clients and for those of its namespace only.
func (cs claims) won(all []claim) (shared, local []dialed) {
	for _, c := range all {
		if list := cs.shared[c.address]; len(list) > 0 {
			if list[0] == c.claimant {
				shared = append(shared, c.dialed)
			}
		} else if cs.local[c.address][mesh.NamespaceOf(c.name)][0] == c.claimant {
			local = append(local, c.dialed)
		}
	}
	return shared, local
}

// addressesOf returns the addresses of a destination in a cluster. They do not depend on rules or permissions: a client
// that may use no endpoint must still have the listener, or its traffic would pass through.
func addressesOf(d *mesh.Destination, cluster string) (out []claim) {
	if d == nil {
		return nil
	}
	seen := map[netip.AddrPort]bool{}
	yields := lists.Set(d.Yields, func(a netip.AddrPort) netip.AddrPort { return a })
	add := func(ip netip.Addr, port, of uint16, p precedence) {
		a := netip.AddrPortFrom(ip, port)
		if p == serviceAddress && yields[a] {
			p = yieldedAddress
		}
		// Envoy would take an unspecified address for all addresses, and the proxy's own listeners are on loopback.
		if ip.IsValid() && !ip.IsUnspecified() && !(ip.IsLoopback() && port == OutboundPort) && !seen[a] {
			seen[a] = true
			at := dialed{address: a, port: of, direct: p.direct()}
			out = append(out, claim{at, claimant{p, d.Name, of}})
		}
	}
	own := serviceAddress
	local := localServiceAddress
	if d.External != nil {
		own = externalAddress
	} else if d.Outside != nil {
		own = outsideAddress
		local = localOutsideAddress
	}
	for _, p := range d.Ports {
		for _, ip := range slices.Concat(d.Addresses[""], d.Addresses[cluster]) {
			add(ip, p.Number, p.Number, own)
		}
		for _, ip := range slices.Concat(d.LocalAddresses[""], d.LocalAddresses[cluster]) {
			add(ip, p.Number, p.Number, local)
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

// blockedChains returns the filter chain, if one is needed, that keeps connections to blocked addresses from passing
// through.
func (o *own) blockedChains(logs []*accesslogv3.AccessLog) []*listenerv3.FilterChain {
	var all []netip.Addr
	for _, d := range o.related {
		all = append(append(all, d.Blocked[""]...), d.Blocked[o.client.Cluster]...)
	}
	if len(all) == 0 || !o.passthrough {
		return nil
	}
	slices.SortFunc(all, netip.Addr.Compare)
	chain := tcpChain(blockedCluster, logs)
	chain.FilterChainMatch = new(listenerv3.FilterChainMatch)
	for _, ip := range slices.Compact(all) {
		chain.FilterChainMatch.PrefixRanges = append(chain.FilterChainMatch.PrefixRanges,
			&corev3.CidrRange{AddressPrefix: ip.String(), PrefixLen: wrapperspb.UInt32(uint32(ip.BitLen()))})
	}
	return []*listenerv3.FilterChain{chain}
}
