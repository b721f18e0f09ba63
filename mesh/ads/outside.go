package ads

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// This file sorts the destinations outside the mesh that have no address of their own, such as the hosts and subnets of
// ServiceEntries, by port. named.go builds the listeners that recognize hosts by name, and target.go the clusters for
// subnets and resolved hosts.

// maxEmptyListeners limits the listeners that stay after their last name is gone.
const maxEmptyListeners = 32

// explainedPorts are those on which a proxy without passthrough always reads the host of a call.
var explainedPorts = []uint16{80, 443}

// outsidePort has the destinations of one port that no single address leads to, as one proxy sees them.
type outsidePort struct {
	number uint16
	// The destinations, by how a connection to them is recognized: names by the Host or the TLS server name, subnets by
	// the dialed address, and resolved ones by comparing the dialed address with what their endpoints resolve to. The
	// most specific come first.
	names, subnets, resolved []*mesh.Destination
	// others is the cluster for plaintext connections that match no destination.
	others string
	// listens is set if the port has a listener for names, and waits if that listener waits without a timeout for a
	// client's first bytes.
	listens, waits bool
	// explains is set if refused calls pass that listener even without names, so that the log has their hosts.
	explains bool
}

// outsidePorts is how one proxy treats the addresses that are not in the mesh.
type outsidePorts struct {
	passthrough bool                    // connections to unknown addresses are let through
	ports       map[uint16]*outsidePort // by number; nil until the first call of derive
	// listening has outsidePort.waits for each port on which the proxy has a listener for names.
	listening map[uint16]bool
}

// unknownCluster returns the cluster for addresses that are not in the mesh.
func (o *outsidePorts) unknownCluster() string {
	if o.passthrough {
		return passthroughCluster
	}
	return blockedCluster
}

// derive computes passthrough and ports from the related destinations.
func (o *outsidePorts) derive(in *proxyInputs) {
	o.passthrough = in.settings.Passthrough
	if sidecar := mesh.DecidingSidecar(maps.Values(in.related), in.client); sidecar != nil && in.proxy.captured() {
		o.passthrough = sidecar.Kind == mesh.AllowAny
	}
	byPort := map[uint16][]*mesh.Destination{}
	for _, d := range slices.SortedFunc(maps.Values(in.related), mostSpecific) {
		if !in.proxy.captured() || !d.Preloaded() || !d.ExistsFor(in.client) {
			continue
		}
		for _, p := range d.Ports {
			byPort[p.Number] = append(byPort[p.Number], d.For(in.client))
		}
	}
	for _, port := range explainedPorts {
		if o.explains(in.proxy, port) && byPort[port] == nil {
			byPort[port] = []*mesh.Destination{}
		}
	}
	// The proxy itself listens on these ports.
	for _, port := range []uint16{OutboundPort, InboundPort, in.proxy.Ready.Port(), in.egressPort()} {
		delete(byPort, port)
	}
	o.ports = map[uint16]*outsidePort{}
	for number, all := range byPort {
		if !o.passthrough || slices.ContainsFunc(all, altersTraffic) {
			o.ports[number] = o.newPort(in.proxy, number, all)
		}
	}
	o.keepListeners(in.proxy)
}

// explains reports whether the proxy reads the hosts of the calls that it refuses on a port.
func (o *outsidePorts) explains(proxy *Proxy, port uint16) bool {
	return !o.passthrough && proxy.captured() && slices.Contains(explainedPorts, port)
}

// keepListeners keeps the listeners that have lost their last name. Removing one would drain the connections that it
// has passed through, or led to a subnet or a TCP host.
func (o *outsidePorts) keepListeners(proxy *Proxy) {
	if !proxy.captured() || len(o.listening) > len(o.ports)+maxEmptyListeners {
		clear(o.listening)
	}
	for number, waits := range o.listening {
		if o.passthrough && o.ports[number] == nil {
			o.ports[number] = &outsidePort{number: number, others: passthroughCluster}
		}
		if p := o.ports[number]; p != nil && !p.listens {
			p.listens = true
			p.waits = waits
		}
	}
	o.listening = map[uint16]bool{}
	for _, p := range o.namedPorts() {
		o.listening[p.number] = p.waits
	}
}

// restoreListeners records the listeners for names that the proxy already had when it connected.
func (o *outsidePorts) restoreListeners(versions map[string]string) {
	for name := range versions {
		if port, err := parsePort(strings.TrimPrefix(name, byNamePrefix)); err == nil {
			o.listening[port] = true // only those for Kuma's TCP services and for AnyHost may not wait
		}
	}
}

// outsideOf returns d.Outside, or an empty value instead of nil.
func outsideOf(d *mesh.Destination) *mesh.Outside { return cmp.Or(d.Outside, new(mesh.Outside)) }

// mostSpecific orders destinations: longer names first, then smaller subnets, then by NameRank and by name.
func mostSpecific(x, y *mesh.Destination) int {
	length := func(d *mesh.Destination) int { return len(strings.TrimPrefix(d.DialedName(), "*")) }
	return cmp.Or(length(y)-length(x), outsideOf(y).Subnet.Bits()-outsideOf(x).Subnet.Bits(),
		x.NameRank()-y.NameRank(), cmp.Compare(x.Name, y.Name))
}

// altersTraffic reports whether a destination does more than passthrough would.
func altersTraffic(d *mesh.Destination) bool { return !outsideOf(d).AsDialed || startsTLS(d) }

// startsTLS reports whether the proxy originates TLS to a destination outside the mesh.
func startsTLS(d *mesh.Destination) bool {
	return d.Outside != nil && d.Ports[0].TLS.Mode != mesh.Disable
}

// newPort sorts the destinations of one port by how they are recognized. all has the most specific first.
func (o *outsidePorts) newPort(proxy *Proxy, number uint16, all []*mesh.Destination) *outsidePort {
	p := &outsidePort{number: number, others: o.unknownCluster(), waits: slices.Contains(webPorts, number)}
	taken := map[string]bool{"": true} // Envoy rejects a name that is listed twice
	for _, d := range all {
		name := d.DialedName()
		opaque := portOf(d, number).Protocol == mesh.TCP && !slices.Contains(webPorts, number)
		switch {
		case name == mesh.AnyHost:
			p.others = blockedCluster
		case outsideOf(d).Kind == mesh.BySubnet:
			p.subnets = append(p.subnets, d)
		case outsideOf(d).Resolved() || (d.External != nil && opaque):
			p.resolved = append(p.resolved, d)
		default:
			p.waits = true // in HTTP and TLS, the client speaks first
		}
		if !taken[name] {
			taken[name] = true
			p.names = append(p.names, d)
		}
	}
	p.explains = o.explains(proxy, number)
	p.listens = len(p.names) > 0 || p.explains
	if slices.ContainsFunc(p.resolved, startsTLS) {
		p.subnets = nil // they would carry that host's plaintext
	}
	p.resolved = slices.DeleteFunc(p.resolved, func(d *mesh.Destination) bool {
		return p.others != blockedCluster || !dialedDirectly(portOf(d, number)) // see resolvedCluster
	})
	return p
}

// dialedDirectly reports whether a port outside the mesh has endpoints, other than Kuma's egress.
func dialedDirectly(p *mesh.Port) bool { return len(p.Endpoints) > 0 && !p.Endpoints[0].MTLS }

// namedPorts returns the ports that have a listener for names, in order.
func (o *outsidePorts) namedPorts() (all []*outsidePort) {
	for _, number := range slices.Sorted(maps.Keys(o.ports)) {
		if p := o.ports[number]; p.listens {
			all = append(all, p)
		}
	}
	return all
}

// ranges returns the addresses for which the proxy must request a cluster on this port. A resolved host may have any
// address.
func (p *outsidePort) ranges() []netip.Prefix {
	if len(p.resolved) > 0 {
		return allRanges
	}
	return collect.Map(p.subnets, func(d *mesh.Destination) netip.Prefix { return d.Outside.Subnet })
}

// subnetOf returns the subnet that opens an unknown address, or nil.
func (p *outsidePort) subnetOf(m match) *mesh.Destination {
	if !m.isRemote() {
		return nil
	}
	return collect.Find(p.subnets, func(d *mesh.Destination) bool { return d.Outside.Subnet.Contains(m.address.Addr()) })
}

// takerOf returns the resolved destination that takes the whole port, or nil. That destination also gets the
// connections to addresses that no host resolves to.
func (p *outsidePort) takerOf(m match) *mesh.Destination {
	if !m.isRemote() {
		return nil
	}
	return collect.Find(p.resolved, func(d *mesh.Destination) bool { return outsideOf(d).TakesPort })
}

// isRemote reports whether an unknown address belongs to no pod or Service, and not to the pod's own link.
func (m match) isRemote() bool {
	local := slices.ContainsFunc(localRanges, func(r netip.Prefix) bool { return r.Contains(m.address.Addr()) })
	return !m.reserved && !local
}
