package control

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// addressOwners finds the Service or pod that owns an IP address. Anyone can list any address in an EndpointSlice, and
// a proxy selects a headless Service by its endpoint's address, so one namespace could otherwise capture another's
// traffic. Only cluster IPs and pod IPs prove ownership, because the cluster assigns them.
type addressOwners struct {
	registry *registry.Registry
	settings *Settings
	// A Service that has looked up an address must be rebuilt when the address changes its owner.
	dependents map[netip.Addr][]registry.Name
	lookedUp   map[registry.Name]map[netip.Addr]bool // the inverse of dependents
}

func newAddressOwners(r *registry.Registry, s *Settings) addressOwners {
	return addressOwners{r, s, map[netip.Addr][]registry.Name{}, map[registry.Name]map[netip.Addr]bool{}}
}

// markDependents adds to dirty the Services that have one of the changed addresses, or have looked one up.
func (b *addressOwners) markDependents(changed map[netip.Addr]bool, dirty map[registry.Name]bool) {
	for a := range changed {
		for _, name := range b.dependents[a] {
			dirty[name] = true
		}
		for _, o := range b.registry.ServicesAt(a) {
			dirty[o.Name] = true
		}
	}
}

// forget drops the lookups of a Service, before its destination is rebuilt.
func (b *addressOwners) forget(service registry.Name) {
	for a := range b.lookedUp[service] {
		b.dependents[a] = slices.DeleteFunc(b.dependents[a], func(name registry.Name) bool { return name == service })
		if len(b.dependents[a]) == 0 {
			delete(b.dependents, a)
		}
	}
	delete(b.lookedUp, service)
}

// shareAddressSpace reports whether two objects' addresses can conflict. Objects from files apply in every cluster.
func shareAddressSpace(x, y *registry.Object) bool {
	return x.Cluster == y.Cluster || x.Cluster == registry.Files || y.Cluster == registry.Files
}

// compareOwners orders the objects that have the same address. The first is its owner: a Service before a ready pod
// before an unready one, and then the oldest. Of unready pods it is the newest, because a terminated pod still shows an
// address that may have been reassigned.
func compareOwners(x, y *registry.Object) int {
	const service, readyPod, unreadyPod = 0, 1, 2
	rank := func(o *registry.Object) int {
		pod, isPod := o.Value.(*registry.Pod)
		switch {
		case !isPod:
			return service
		case pod.Ready:
			return readyPod
		}
		return unreadyPod
	}
	byAge := x.Created.Compare(y.Created)
	oneIsUndated := x.Created.IsZero() != y.Created.IsZero() // the undated one comes last
	if rank(x) == unreadyPod || oneIsUndated {
		byAge = -byAge
	}
	return cmp.Or(rank(x)-rank(y), byAge, x.Name.Compare(y.Name))
}

// lookUp returns the owner of an address in a Service's cluster, or nil, and records that the Service depends on it.
// A pod on the host network owns nothing, because it shares its node's address. onHostNetwork reports whether the
// Service's namespace has such a pod at the address.
func (b *addressOwners) lookUp(service *registry.Object, a netip.Addr) (owner *registry.Object, onHostNetwork bool) {
	if !b.lookedUp[service.Name][a] {
		b.lookedUp[service.Name] = collect.Put(b.lookedUp[service.Name], a, true)
		b.dependents[a] = append(b.dependents[a], service.Name)
	}
	for _, o := range b.registry.Holders(a) {
		if !shareAddressSpace(o, service) {
			continue
		}
		if pod, _ := o.Value.(*registry.Pod); pod != nil && pod.HostNetwork {
			onHostNetwork = onHostNetwork || o.Namespace == service.Namespace
		} else if owner == nil || compareOwners(o, owner) < 0 {
			owner = o
		}
	}
	return owner, onHostNetwork
}

// checkEndpoints drops the endpoints of a headless Service whose address another namespace owns. It also returns the
// addresses without an owner, which apply only to the clients in the Service's namespace. Admins may declare such
// addresses for all clients.
func (b *addressOwners) checkEndpoints(
	in *serviceInput, i registry.Instance,
) (kept []registry.Endpoint, unowned map[netip.Addr]bool) {
	entry, _ := i.Value.(*registry.Entry)
	mayDeclare := b.settings.writtenByAdmins(i.Object) && (entry == nil || !entry.Private)
	unowned = map[netip.Addr]bool{}
	var finding, warning string // each about the first such endpoint
	for _, e := range i.Endpoints {
		owner, onHostNetwork := b.lookUp(i.Object, e.Address)
		if owner != nil && owner.Namespace != i.Namespace {
			if finding == "" {
				finding = fmt.Sprintf("its endpoint %s is an address of another namespace", e.Address)
			}
			continue
		}
		if owner == nil && !onHostNetwork && !mayDeclare {
			unowned[e.Address] = true
			if warning == "" && e.Pod == "" {
				warning = fmt.Sprintf("its endpoint %s is not the address of a pod in its namespace", e.Address)
			}
		}
		kept = append(kept, e)
	}
	if finding != "" {
		in.found = append(in.found, findingOf(i.Object, finding, "such endpoints are ignored"))
	}
	if warning != "" {
		in.found = append(in.found,
			warningOf(i.Object, warning, "proxies of other namespaces treat such addresses as unknown"))
	}
	return kept, unowned
}

// lostAddresses returns the addresses and ports that a Service loses to one of another namespace, and records a finding
// for the first of them. An API server assigns each cluster IP once, so this happens only with files.
func (b *addressOwners) lostAddresses(in *serviceInput, i registry.Instance) (lost []netip.AddrPort) {
	for _, a := range i.Addresses {
		winners := map[uint16]*registry.Object{} // by port
		for _, o := range b.registry.ServicesAt(a) {
			conflicts := o.Namespace != i.Namespace && shareAddressSpace(o, i.Object)
			if conflicts && compareOwners(o, i.Object) < 0 {
				for _, p := range o.Value.(*registry.Service).Ports {
					winners[p.Number] = o
				}
			}
		}
		for _, p := range i.Ports {
			if winners[p.Number] == nil {
				continue
			}
			lost = append(lost, netip.AddrPortFrom(a, p.Number))
			if len(lost) == 1 {
				cause := fmt.Sprintf("Service %s also has the address %s", winners[p.Number].Name, lost[0])
				in.found = append(in.found, findingOf(i.Object, cause, "connections to it go to the other Service"))
			}
		}
	}
	return lost
}

// ownedAddresses returns the addresses at which clients dial a Service, and that its namespace owns. Blocking them
// cannot affect another namespace's Services.
func (b *addressOwners) ownedAddresses(in *serviceInput, i registry.Instance) []netip.Addr {
	candidates := slices.Clone(i.Addresses)
	for _, e := range i.Endpoints {
		if in.headless && len(candidates) < maxBlocked {
			candidates = append(candidates, e.Address)
		}
	}
	return collect.Filter(candidates, func(a netip.Addr) bool {
		owner, _ := b.lookUp(i.Object, a)
		return owner != nil && owner.Namespace == i.Namespace
	})
}

// addEntryAddresses adds the addresses of a ServiceEntry. Anyone can list any address there, so an address that the
// cluster has assigned is ignored. The other addresses apply only to the clients of the entry's namespace, unless the
// entry is exported and is in a file or in the root namespace.
func (b *addressOwners) addEntryAddresses(d *mesh.Destination, in *serviceInput, i registry.Instance) {
	var free []netip.Addr
	for _, a := range i.Addresses {
		if owner, _ := b.lookUp(i.Object, a); owner == nil {
			free = append(free, a)
		} else {
			in.found = append(in.found, findingOf(i.Object, fmt.Sprintf("%s is the address of a Service or pod", a),
				"that address is ignored"))
		}
	}
	cluster := b.settings.scopeOf(i.Cluster)
	private := i.Value.(*registry.Entry).Private
	switch {
	case len(free) == 0:
	case b.settings.writtenByAdmins(i.Object) && !private:
		d.Addresses[cluster] = append(d.Addresses[cluster], free...)
	default:
		d.LocalAddresses = collect.Put(d.LocalAddresses, cluster, append(d.LocalAddresses[cluster], free...))
		if !private {
			in.found = append(in.found, warningOf(i.Object, "it is not in the root namespace",
				"proxies of other namespaces treat its addresses as unknown"))
		}
	}
}
