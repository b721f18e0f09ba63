package control

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
	"github.com/chancery-project/chancery/trust"
)

// These limits keep a pod's resource under 1 KiB, so a namespace's quota of pods also bounds what agents hold.
const (
	// maxExceptions limits the ports whose transport differs from the pod's default. Further ports get mTLS.
	maxExceptions = 80
	// maxTCPPorts limits the ports that are declared as TCP. The protocol of further ones is detected.
	maxTCPPorts = 32
)

// podDeriver derives the resources of pods, by which clients reach a pod's IP with mTLS. Only the goroutine of the
// passes uses it.
type podDeriver struct {
	settings    *Settings
	objects     *clusterObjects
	table       *table // has the results of the earlier passes
	naming      *namingserver.Controller
	policies    *percluster.Attachers       // nil if policies are not configured
	declaresTCP func(namespace string) bool // see serviceDeriver.declaresTCP

	domains  []trust.Domain // the trust domains of the pods' identities
	networks []netip.Prefix // see reserve
}

// podPass holds what a podDeriver caches during one pass.
type podPass struct {
	*podDeriver
	next    update                           // has the pass's destinations
	ids     map[[3]string][]string           // by cluster, namespace and service account
	decoded map[registry.Name]*mesh.Resource // see published
}

// derive adds the pods at the dirty addresses to an update, or all. A removed one is nil. An address belongs to the
// pod that the cluster has assigned it to, so no Service or EndpointSlice has a say in its identity or transport.
func (d *podDeriver) derive(dirty map[netip.Addr]bool, all bool, next update) {
	if domains := d.naming.Domains(); !slices.Equal(domains, d.domains) {
		d.domains = domains
		all = true
	}
	if all {
		for _, ip := range d.objects.registry.Addresses() {
			dirty[ip] = true
		}
	} else {
		// A pod's resource lists its TCP ports, so it depends on the protocols that its Services declare.
		for name, r := range next {
			if namespace, _, _ := strings.Cut(name, "/"); d.declaresTCP(namespace) || d.table.mayDeclareTCP(name) {
				current, _ := d.table.Get(name)
				markRedeclared(current, r, dirty)
			}
		}
	}
	scopes := collect.Set(d.objects.registry.Clusters(), d.settings.scopeOf)
	p := podPass{d, next, map[[3]string][]string{}, map[registry.Name]*mesh.Resource{}}
	for ip := range dirty {
		for scope := range scopes {
			at := mesh.PodAddress{Cluster: scope, IP: ip}
			o := p.owner(at)
			reserved := o != nil && d.reserve(ip)
			if o != nil && o.Kind == registry.Pods && o.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue {
				next[at.Key()] = &mesh.Resource{Pod: p.pod(o, at)}
			} else if reserved {
				next[at.Key()] = &mesh.Resource{Reserved: true}
			} else if d.table.Has(at.Key()) {
				next[at.Key()] = nil
			}
		}
	}
}

// markRedeclared marks the addresses of the endpoints whose declared protocol differs between two versions of a
// destination.
func markRedeclared(before, after *mesh.Resource, dirty map[netip.Addr]bool) {
	type declaration struct {
		address  string
		port     uint16
		protocol mesh.Protocol
	}
	versions := map[declaration]int{} // bit 0 if before has it, and bit 1 if after has it
	for i, r := range []*mesh.Resource{before, after} {
		if r.AsDestination() == nil {
			continue
		}
		for _, p := range r.AsDestination().Ports {
			for _, e := range p.Endpoints {
				versions[declaration{e.Address, e.Port, p.Protocol}] |= 1 << i
			}
		}
	}
	for d, in := range versions {
		if in == 0b11 || d.protocol == mesh.Unknown {
			continue
		}
		if ip, err := netip.ParseAddr(d.address); err == nil {
			dirty[ip] = true
		}
	}
}

// reserve adds the network of a pod's or Service's address to mesh.Settings, and reports whether any entry could open
// the address. No network is removed, because each change drains the TLS connections to wildcard hosts.
func (d *podDeriver) reserve(ip netip.Addr) bool {
	if !d.settings.entriesMayOpen() {
		return false
	}
	if slices.ContainsFunc(d.settings.networks, func(listed netip.Prefix) bool { return listed.Contains(ip) }) {
		return true
	}
	network := netip.PrefixFrom(ip, min(ip.BitLen()/2, 48)).Masked() // /16 for IPv4, /48 for IPv6
	if i, known := slices.BinarySearchFunc(d.networks, network, netip.Prefix.Compare); !known {
		d.networks = slices.Insert(d.networks, i, network)
	}
	return true
}

// owner returns the pod or Service that has an address, or nil. Pods on the host network have no address of their own.
func (p podPass) owner(at mesh.PodAddress) *registry.Object {
	var best *registry.Object
	for _, o := range p.objects.registry.Holders(at.IP) {
		pod, _ := o.Value.(*registry.Pod)
		owns := p.settings.scopeOf(o.Cluster) == at.Cluster && (pod == nil || !pod.HostNetwork)
		if owns && (best == nil || compareOwners(o, best) < 0) {
			best = o
		}
	}
	return best
}

// pod returns the resource of a pod with a proxy: its identities, its TCP ports, and which ports take mTLS. The last is
// encoded as a default with a list of exceptions.
func (p podPass) pod(o *registry.Object, at mesh.PodAddress) *mesh.Pod {
	pod := o.Value.(*registry.Pod)
	account := [3]string{o.Cluster, o.Namespace, pod.Account}
	if p.ids[account] == nil {
		p.ids[account] = p.naming.IdentitiesOf(o.Cluster, o.Namespace, pod.Account)
	}
	out := &mesh.Pod{Identities: p.ids[account], TCP: p.tcpPorts(o, at)}
	var modes policy.PeerModes
	if p.policies != nil {
		modes = p.policies.Peer(policy.Workload{
			Cluster: cmp.Or(p.objects.cluster, o.Cluster), Namespace: o.Namespace, Labels: o.Labels,
		})
	}
	var secure, plain []uint16
	for _, port := range slices.Concat(slices.Collect(maps.Keys(modes.Ports)), pod.Capture.Excluded, pod.Capture.Only) {
		if mode, _ := modes.At(port); mode != policy.Disable && pod.Capture.Has(port) {
			secure = append(secure, port)
		} else {
			plain = append(plain, port)
		}
	}
	secure = collect.Distinct(secure)
	plain = collect.Distinct(plain)
	if (modes.Mode == policy.Disable || pod.Capture.Limited) && len(secure) <= maxExceptions {
		out.Plaintext = true
		out.Except = secure
	} else {
		out.Except = slices.Clone(plain[:min(len(plain), maxExceptions)])
	}
	return out
}

// published returns a Service's current resource, or nil. It decodes each once.
func (p podPass) published(service registry.Name) *mesh.Resource {
	r, ok := p.decoded[service]
	if !ok {
		r, _ = p.table.Get(service.String())
		p.decoded[service] = r
	}
	return r
}

// tcpPorts returns the ports that a pod's Services declare as TCP and none as HTTP, as the pod's own proxy finds them.
func (p podPass) tcpPorts(o *registry.Object, at mesh.PodAddress) []uint16 {
	if !p.declaresTCP(o.Namespace) {
		return nil
	}
	var tcp, http []uint16
	want := mesh.Endpoint{Cluster: at.Cluster, Address: at.IP.String()}
	compare := func(x, y mesh.Endpoint) int {
		return cmp.Or(strings.Compare(x.Cluster, y.Cluster), strings.Compare(x.Address, y.Address))
	}
	for _, service := range p.objects.registry.ServicesOf(o.Key) {
		r, changed := p.next[service.String()]
		if !changed {
			r = p.published(service)
		}
		if r.AsDestination() == nil {
			continue
		}
		for _, port := range r.AsDestination().Ports {
			if port.TLS.Mode == mesh.Closed {
				break // then all ports are closed, and the Service is not within the namespace's budget
			}
			switch i, found := slices.BinarySearchFunc(port.Endpoints, want, compare); {
			case found && port.Protocol == mesh.TCP:
				tcp = append(tcp, port.Endpoints[i].Port)
			case found && port.Protocol != mesh.Unknown:
				http = append(http, port.Endpoints[i].Port)
			}
		}
	}
	http = collect.Distinct(http)
	tcp = slices.DeleteFunc(collect.Distinct(tcp), func(port uint16) bool {
		_, found := slices.BinarySearch(http, port)
		return found
	})
	return append([]uint16(nil), tcp[:min(len(tcp), maxTCPPorts)]...)
}
