package kuma

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/trust/hostname"
)

// The names of destinations start with these. No namespace has a dot, so they differ from those of Services.
const (
	ServicePrefix = "kuma.service/"
	HostPrefix    = "kuma.host/"
)

// meshHost returns the host name of a kuma.io/service, which is SERVICE.mesh.
func meshHost(service string) string { return strings.ToLower(service) + ".mesh" }

// destinations returns the names of the destinations that an external service is part of.
func (s *externalService) destinations() (names []string) {
	if service := s.Tags[serviceTag]; validValue.MatchString(service) && !strings.Contains(service, ":") {
		names = append(names, ServicePrefix+strings.ToLower(service))
	}
	if host := s.Backend.Address; host != "" && (!s.NoHost || hostname.IsIP(host)) {
		names = append(names, HostPrefix+host)
	}
	return names
}

// destinations groups the backends, which correspond to m.services, by service and by host.
func (m *Mesh) destinations(backends []mesh.Backend) (all []*mesh.Destination) {
	groups := map[string][]mesh.Backend{}
	closed := map[string][]uint16{}
	for i, s := range m.services {
		for _, name := range s.destinations() {
			if !s.Closed {
				groups[name] = append(groups[name], backends[i])
				continue
			}
			// This creates the entry, so that the destination exists.
			groups[name] = slices.Clip(groups[name])
			if s.Backend.Port != 0 {
				closed[name] = append(closed[name], s.Backend.Port)
			} else {
				closed[name] = append(closed[name], 80, 443)
			}
		}
	}
	taken := map[netip.Addr]bool{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		host, byAddress := strings.CutPrefix(name, HostPrefix)
		d := &mesh.Destination{Name: name, External: &mesh.External{
			TrustDomain: m.in.TrustDomains[0], Report: m.in.Mode == Report, ByAddress: byAddress,
			Backends: groups[name],
			Egress:   m.in.Egress,
		}}
		ip, _ := netip.ParseAddr(host)
		if !byAddress {
			host = meshHost(strings.TrimPrefix(name, ServicePrefix))
			ip = virtualIP(name, taken)
		}
		d.Hosts = []string{host}
		d.Ports = ports(d.External, closed[name])
		if ip.IsValid() {
			d.Addresses = map[string][]netip.Addr{"": {ip}}
		}
		if e := m.in.Egress; e != nil {
			for _, domain := range slices.Sorted(slices.Values(m.in.TrustDomains)) {
				egress := mesh.Client{Namespace: e.Namespace, ServiceAccount: e.ServiceAccount}
				d.Identities = append(d.Identities, egress.ID(domain))
			}
		}
		all = append(all, d)
	}
	return all
}

// ports returns the ports of the backends, the closed ones, and for a service also port 80. A port is TCP unless its
// backends agree on another protocol.
func ports(x *mesh.External, closed []uint16) (all []mesh.Port) {
	numbers := append(collect.Map(x.Backends, func(b mesh.Backend) uint16 { return b.Port }), closed...)
	if !x.ByAddress {
		numbers = append(numbers, 80)
	}
	for _, number := range collect.Distinct(numbers) {
		p := mesh.Port{Number: number, RewriteHost: !x.ByAddress}
		for _, b := range x.Backends {
			switch {
			case x.ByAddress && b.Port != number: // at its own host, a backend has only its own port
			case p.Protocol == mesh.Unknown:
				p.Protocol = b.Protocol
			case p.Protocol != b.Protocol:
				p.Protocol = mesh.TCP
			}
		}
		p.Protocol = cmp.Or(p.Protocol, mesh.TCP)
		all = append(all, p)
	}
	return all
}

// virtualIP derives an address in 240.0.0.0/8 from a name, so that all servers agree without shared state.
func virtualIP(name string, taken map[netip.Addr]bool) netip.Addr {
	for sum := sha256.Sum256([]byte(name)); ; sum = sha256.Sum256(sum[:]) {
		if ip := netip.AddrFrom4([4]byte{240, sum[0], sum[1], sum[2]}); !taken[ip] {
			taken[ip] = true
			return ip
		}
	}
}
