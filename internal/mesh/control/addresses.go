package control

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/internal/lib/lazymap"
	"github.com/chancery-project/chancery/internal/mesh/registry"
)

// addressBook knows which namespace has an IP address. Anyone can list any address in an EndpointSlice, and a proxy
// selects a headless service by the address of its endpoint. Only cluster IPs and pod IPs are assigned by the cluster.
type addressBook struct {
	registry *registry.Registry
	// users are the Services whose destinations depend on the holders of an address. used is the inverse.
	users map[netip.Addr][]registry.Name
	used  map[registry.Name]map[netip.Addr]bool
}

func newAddressBook(r *registry.Registry) addressBook {
	return addressBook{r, map[netip.Addr][]registry.Name{}, map[registry.Name]map[netip.Addr]bool{}}
}

// markUsers marks the Services that a change of the holders of some addresses affects.
func (b *addressBook) markUsers(changed map[netip.Addr]bool, dirty map[registry.Name]bool) {
	for a := range changed {
		for _, name := range b.users[a] {
			dirty[name] = true
		}
		for _, o := range b.registry.ServicesAt(a) {
			dirty[o.Name] = true
		}
	}
}

// forget drops the dependencies of a Service, before its destination is rebuilt.
func (b *addressBook) forget(service registry.Name) {
	for a := range b.used[service] {
		b.users[a] = slices.DeleteFunc(b.users[a], func(name registry.Name) bool { return name == service })
		if len(b.users[a]) == 0 {
			delete(b.users, a)
		}
	}
	delete(b.used, service)
}

// overlap reports whether some proxy uses the addresses of both objects.
func overlap(x, y *registry.Object) bool {
	return x.Cluster == y.Cluster || x.Cluster == registry.Files || y.Cluster == registry.Files
}

// compareHolders orders the objects that have one address: Services, then ready pods, then others. A pod that has
// terminated still shows an address that a newer one may have got, so the newest of those counts, and else the oldest.
func compareHolders(x, y *registry.Object) int {
	const service, ready, unready = 0, 1, 2
	class := func(o *registry.Object) int {
		if pod, ok := o.Value.(*registry.Pod); !ok {
			return service
		} else if pod.Ready {
			return ready
		}
		return unready
	}
	age := x.Created.Compare(y.Created)
	if class(x) == unready || x.Created.IsZero() != y.Created.IsZero() {
		age = -age
	}
	return cmp.Or(class(x)-class(y), age, x.Name.Compare(y.Name))
}

// holder returns the Service or pod that has an address, as seen from a Service, and records the dependency. Pods on
// the host network share their node's address, so they have it only if onNode is set, for the Service's namespace.
func (b *addressBook) holder(service *registry.Object, a netip.Addr) (best *registry.Object, onNode bool) {
	if !b.used[service.Name][a] {
		b.used[service.Name] = lazymap.With(b.used[service.Name], a, true)
		b.users[a] = append(b.users[a], service.Name)
	}
	for _, o := range b.registry.Holders(a) {
		switch pod, _ := o.Value.(*registry.Pod); {
		case !overlap(o, service):
		case pod != nil && pod.HostNetwork:
			onNode = onNode || o.Namespace == service.Namespace
		case best == nil || compareHolders(o, best) < 0:
			best = o
		}
	}
	return best, onNode
}

// trusted reports whether only admins can write an instance.
func (c *Controller) trusted(i registry.Instance) bool {
	return i.Cluster == registry.Files || i.Namespace == c.settings.config.RootNamespace
}

// dialable returns the endpoints of a headless Service without those at another namespace's address, and the addresses
// that count only for its own namespace's clients, because nothing shows that they are its own. Files and the root
// namespace are trusted with addresses that nobody has.
func (c *Controller) dialable(in *input, i registry.Instance) (kept []registry.Endpoint, local map[netip.Addr]bool) {
	entry, _ := i.Value.(*registry.Entry)
	trusted := c.trusted(i) && (entry == nil || !entry.Private)
	local = map[netip.Addr]bool{}
	var taken, unknown string // the first of each
	for _, e := range i.Endpoints {
		switch holder, onNode := c.derived.addresses.holder(i.Object, e.Address); {
		case holder != nil && holder.Namespace != i.Namespace:
			if taken == "" {
				taken = fmt.Sprintf("its endpoint %s is an address of another namespace", e.Address)
			}
			continue
		case holder == nil && !onNode && !trusted:
			if local[e.Address] = true; unknown == "" && e.Pod == "" {
				unknown = fmt.Sprintf("its endpoint %s is not the address of a pod in its namespace", e.Address)
			}
		}
		kept = append(kept, e)
	}
	if taken != "" {
		in.found = append(in.found, findingOf(i.Object, taken, "such endpoints are ignored"))
	}
	if unknown != "" {
		in.found = append(in.found,
			warningOf(i.Object, unknown, "proxies of other namespaces treat such addresses as unknown"))
	}
	return kept, local
}

// yields returns the addresses of a Service that one of another namespace takes. An API server assigns each cluster IP
// once, so that happens only with files.
func (c *Controller) yields(in *input, i registry.Instance) (all []netip.AddrPort) {
	for _, a := range i.Addresses {
		taken := map[uint16]*registry.Object{}
		for _, o := range c.registry.ServicesAt(a) {
			if o.Namespace != i.Namespace && overlap(o, i.Object) && compareHolders(o, i.Object) < 0 {
				for _, p := range o.Value.(*registry.Service).Ports {
					taken[p.Number] = o
				}
			}
		}
		for _, p := range i.Ports {
			if taken[p.Number] == nil {
				continue
			}
			if all = append(all, netip.AddrPortFrom(a, p.Number)); len(all) == 1 {
				cause := fmt.Sprintf("Service %s also has the address %s", taken[p.Number].Name, all[0])
				in.found = append(in.found, findingOf(i.Object, cause, "connections to it go to the other Service"))
			}
		}
	}
	return all
}

// exclusive returns the addresses at which clients dial a Service, and that only its namespace has.
func (c *Controller) exclusive(in *input, i registry.Instance) (all []netip.Addr) {
	candidates := slices.Clone(i.Addresses)
	for _, e := range i.Endpoints {
		if in.headless && len(candidates) < maxBlocked {
			candidates = append(candidates, e.Address)
		}
	}
	for _, a := range candidates {
		if holder, _ := c.derived.addresses.holder(i.Object, a); holder != nil && holder.Namespace == i.Namespace {
			all = append(all, a)
		}
	}
	return all
}
