package ads

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// proxyInputs is what the agent knows of one proxy and its workload, and the part of the mesh on which the proxy's own
// resources depend. The stream's mutex guards it.
type proxyInputs struct {
	proxy    *Proxy
	mldsa    bool   // see xds.AcceptsMLDSA
	name     string // of the pod
	client   mesh.Client
	trust    Trust
	policies *policy.Effective
	settings mesh.Settings
	// related are the destinations for which relates holds, by name, as they are in the table.
	related map[string]*mesh.Destination
}

// relates reports whether the proxy's own resources depend on a destination.
func (in *proxyInputs) relates(d *mesh.Destination) bool {
	return in.dials(d.Name) || len(in.servedPorts(d)) > 0 || in.needsWhole(d)
}

// unaffected reports whether the proxy's own resources stay the same when a related destination is replaced. That is so
// if only the endpoints of other pods change, as they do all the time.
func (in *proxyInputs) unaffected(old, next *mesh.Destination) bool {
	withoutEndpoints := func(d mesh.Destination) mesh.Destination {
		d.Ports = slices.Clone(d.Ports)
		for i := range d.Ports {
			d.Ports[i].Endpoints = nil
		}
		return d
	}
	return old != nil && !in.needsWhole(next) && reflect.DeepEqual(in.servedPorts(old), in.servedPorts(next)) &&
		reflect.DeepEqual(withoutEndpoints(*old), withoutEndpoints(*next))
}

// needsWhole reports whether the proxy's own resources may depend on all endpoints of a destination.
func (in *proxyInputs) needsWhole(d *mesh.Destination) bool {
	if in.serves(d) || in.needsExternal(d) {
		return true
	}
	for _, p := range in.policies.Set().Mesh.Providers {
		if d.Provides(providerHost(p), uint16(p.Port)) {
			return true
		}
	}
	return false
}

// dials reports whether an explicit listener leads to a destination.
func (in *proxyInputs) dials(name string) bool {
	return slices.ContainsFunc(in.proxy.Outbound, func(out Outbound) bool { return out.Destination == name })
}

// servedPorts returns the pod's ports that are endpoints of a destination. It ignores the destinations of other
// namespaces, which must not declare this pod's protocols.
func (in *proxyInputs) servedPorts(d *mesh.Destination) (ports []mesh.Port) {
	if mesh.NamespaceOf(d.Name) != in.client.Namespace {
		return nil
	}
	for _, p := range d.Ports {
		for _, e := range p.Endpoints {
			ip, _ := netip.ParseAddr(e.Address)
			if slices.Contains(in.proxy.IPs, ip) && (e.Cluster == "" || e.Cluster == in.client.Cluster) {
				ports = append(ports, mesh.Port{Number: e.Port, Protocol: p.Protocol})
			}
		}
	}
	return ports
}

// declaredProtocols returns HTTP or TCP for the pod's Service ports. A port declared as both is left to detection.
func (in *proxyInputs) declaredProtocols() map[uint16]mesh.Protocol {
	declared := map[uint16]mesh.Protocol{}
	for _, d := range in.related {
		for _, p := range in.servedPorts(d) {
			if p.Protocol == mesh.HTTP2 {
				p.Protocol = mesh.HTTP
			}
			if p.Protocol == mesh.Unknown {
				continue
			}
			if other, seen := declared[p.Number]; seen && other != p.Protocol {
				p.Protocol = mesh.Unknown
			}
			declared[p.Number] = p.Protocol
		}
	}
	return declared
}

// needsExternal reports whether the proxy's own resources depend on a destination outside the mesh.
func (in *proxyInputs) needsExternal(d *mesh.Destination) bool {
	return in.isEgressOf(d) || (in.proxy.captured() && d.Preloaded() && d.ExistsFor(in.client))
}

// isEgressOf reports whether the proxy is the egress for any backend of a destination.
func (in *proxyInputs) isEgressOf(d *mesh.Destination) bool {
	return d.External != nil && len(d.External.ServedBy(in.client)) > 0
}

// egressPort returns the port on which the proxy serves as the egress, or 0.
func (in *proxyInputs) egressPort() uint16 {
	for _, d := range in.related {
		if in.isEgressOf(d) {
			return d.External.Egress.Port
		}
	}
	return 0
}

// egressBackends yields the backends for which the proxy is the egress, with their destinations.
func (in *proxyInputs) egressBackends(yield func(*mesh.Destination, *mesh.Backend) bool) {
	for _, name := range slices.Sorted(maps.Keys(in.related)) {
		d := in.related[name]
		for _, b := range cmp.Or(d.External, new(mesh.External)).ServedBy(in.client) {
			if !yield(d, b) {
				return
			}
		}
	}
}

// serves reports whether the proxy is the waypoint of a destination.
func (in *proxyInputs) serves(d *mesh.Destination) bool {
	return mesh.NamespaceOf(d.Name) == in.client.Namespace && slices.Contains(d.Waypoints, in.client.Waypoint)
}

// explicitAt returns the destination and port of the explicit listener at an address, or nil.
func (in *proxyInputs) explicitAt(a netip.AddrPort) (*mesh.Destination, uint16) {
	for _, out := range in.proxy.Outbound {
		if overlap(out.Listen, a) {
			return in.related[out.Destination], out.Port
		}
	}
	return nil, 0
}
