// Package route models how a stock ztunnel selects the next hop of a connection from the resources that it was sent.
// Like ztunnel, it does not act on a service's scope; it only reports it.
package route

import (
	"bytes"
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/chancery-project/chancery/api/istioworkload"
)

// ScopeExtension is the name of the extension that holds a service's scope.
const ScopeExtension = "chancery.dev/service-scope"

// Scope returns a service's scope, and whether it states one. An unreadable or unknown scope is LOCAL.
func Scope(s *istioworkload.Service) (scope istioworkload.ServiceScope_Scope, stated bool) {
	for _, e := range s.GetExtensions() {
		if e.GetName() != ScopeExtension {
			continue
		}
		config := new(istioworkload.ServiceScope)
		if err := e.GetConfig().UnmarshalTo(config); err == nil && config.Scope == nil {
			break
		}
		if config.GetScope() == istioworkload.ServiceScope_GLOBAL {
			return istioworkload.ServiceScope_GLOBAL, true
		}
		return istioworkload.ServiceScope_LOCAL, true
	}
	return istioworkload.ServiceScope_GLOBAL, false
}

// State holds a ztunnel's resources by their names.
type State struct {
	Services  map[string]*istioworkload.Service
	Workloads map[string]*istioworkload.Workload
}

// NewState returns an empty State.
func NewState() *State {
	return &State{map[string]*istioworkload.Service{}, map[string]*istioworkload.Workload{}}
}

// Put adds or replaces a resource.
func (s *State) Put(a *istioworkload.Address) {
	if w := a.GetWorkload(); w != nil {
		s.Workloads[w.Uid] = w
	} else if service := a.GetService(); service != nil {
		s.Services[key(service)] = service
	}
}

func key(s *istioworkload.Service) string { return s.Namespace + "/" + s.Hostname }

// matching returns the values that match, in the order of their names.
func matching[V any](all map[string]V, match func(V) bool) (found []V) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if match(all[name]) {
			found = append(found, all[name])
		}
	}
	return found
}

// at returns the workload or else the service with an address, as a client in a namespace sees it. Among workloads, it
// prefers a healthy one; among services, the one with the highest addressRank.
func (s *State) at(network, namespace string, ip netip.Addr) (*istioworkload.Workload, *istioworkload.Service) {
	is := func(address []byte) bool { return bytes.Equal(address, ip.AsSlice()) }
	found := matching(s.Workloads, func(w *istioworkload.Workload) bool {
		return w.Network == network && w.NetworkMode == istioworkload.NetworkMode_STANDARD &&
			slices.ContainsFunc(w.Addresses, is)
	})
	if found != nil {
		return slices.MinFunc(found, func(x, y *istioworkload.Workload) int { return cmp.Compare(x.Status, y.Status) }), nil
	}
	var best *istioworkload.Service
	top := 0
	for _, service := range matching(s.Services, func(service *istioworkload.Service) bool {
		return service.Visibility == istioworkload.Service_PUBLIC || service.Namespace == namespace
	}) {
		for _, a := range service.Addresses {
			if rank := addressRank(a, ip, service.Namespace == namespace); a.Network == network && rank > top {
				best = service
				top = rank
			}
		}
	}
	return nil, best
}

// addressRank is 0 if an address does not match. An exact match ranks highest, then the client's own namespace, then
// the longest prefix.
func addressRank(a *istioworkload.NetworkAddress, ip netip.Addr, own bool) int {
	base, _ := netip.AddrFromSlice(a.Address)
	p := netip.PrefixFrom(base, base.BitLen())
	if a.Length != nil {
		p = netip.PrefixFrom(base, int(*a.Length))
	}
	if !p.Contains(ip) {
		return 0
	}
	rank := 1 + p.Bits()
	if own {
		rank += 1 << 8
	}
	if p.IsSingleIP() {
		rank += 1 << 9
	}
	return rank
}

// resolve returns the workload or the service that a reference names, and the reference as text.
func (s *State) resolve(g *istioworkload.GatewayAddress) (_ *istioworkload.Workload, _ *istioworkload.Service,
	text string) {
	if a := g.GetAddress(); a != nil {
		ip, _ := netip.AddrFromSlice(a.Address)
		w, service := s.at(a.Network, "", ip)
		return w, service, ip.String()
	}
	h := g.GetHostname()
	if service := s.Services[h.GetNamespace()+"/"+h.GetHostname()]; service != nil {
		return nil, service, h.Hostname
	}
	if found := matching(s.Workloads, func(w *istioworkload.Workload) bool {
		return w.Namespace == h.GetNamespace() && w.Hostname == h.GetHostname()
	}); found != nil {
		return found[0], nil, h.GetHostname()
	}
	return nil, nil, h.GetHostname()
}
