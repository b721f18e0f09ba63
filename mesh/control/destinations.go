package control

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
)

// This file builds the destination of one Service.

// destination builds a Service's destination, as far as its account allows.
func (s *serviceDeriver) destination(in *serviceInput, a *account) *mesh.Destination {
	d := &mesh.Destination{
		Name: in.name.String(), Addresses: map[string][]netip.Addr{}, Headless: in.headless,
		Hosts: s.settings.namesOf(in.name)[:3], // without the bare name, which is valid only in its namespace
	}
	isEntry := in.instances[0].Kind == registry.ServiceEntries
	if isEntry { // its author need not own the host, so it must not stand in for an ext_authz provider of that name
		d.Hosts = nil
	}
	if a.closed != "" {
		s.buildClosed(d, in, a.allowance)
		return d
	}
	d.Identities = in.identities
	s.addWaypoints(d, in.instances[0].Object)
	if !isEntry {
		var problems []destinationrule.Problem
		d.Rules, problems = s.rules.Load().For(in.name, a.cost.ports)
		in.found = append(in.found, ruleFindings(problems)...)
	}
	s.addInstances(d, in, in.instances)
	limitHints(d, in, a.cost)
	s.reportUnnamed(d, in)
	return d
}

// reportUnnamed records a finding if a Service without a selector has an endpoint with a proxy, but gets no identity
// from it. Clients cannot verify such an endpoint, unless a rule lists the names or does not use mesh mTLS.
func (s *serviceDeriver) reportUnnamed(d *mesh.Destination, in *serviceInput) {
	needsNoNames := func(r mesh.Rule) bool {
		return len(r.TLS.SANs)+len(r.Ports) > 0 || (r.TLS.Mode != mesh.Auto && r.TLS.Mode != mesh.MeshMutual)
	}
	for _, i := range in.instances {
		if i.HasSelector() || slices.ContainsFunc(d.Rules, needsNoNames) {
			continue
		}
		for _, e := range i.Endpoints {
			labeled := proxyOf(e.Slice) == callpath.Envoy
			hasIdentity := len(d.Identities) > 0 && (labeled || e.Owner != nil || e.Listed != nil)
			if !e.Ready || hasIdentity {
				continue
			}
			owner, _ := s.addresses.lookUp(i.Object, e.Address)
			ambient := owner != nil && proxyOf(owner) == callpath.Ztunnel && s.settings.config.Ztunnel != nil
			if ambient || labeled || (owner != nil && proxyOf(owner) == callpath.Envoy) {
				cause := fmt.Sprintf("no identity may serve it at its endpoint %s, which has a proxy", e.Address)
				f := findingOf(i.Object, cause,
					"clients cannot use mutual TLS; give the endpoint a targetRef with its pod's namespace and UID")
				f.warning = true
				f.harmful = true
				f.ambient = ambient
				in.found = append(in.found, f)
				return
			}
		}
	}
}

// addInstances adds the addresses, ports and endpoints of a Service's instances.
func (s *serviceDeriver) addInstances(d *mesh.Destination, in *serviceInput, instances []registry.Instance) {
	accounts := map[string]bool{} // NAMESPACE/sa/NAME, of those that have an identity of the service
	for _, id := range in.identities {
		if _, account, ok := strings.CutLast(id, "/ns/"); ok {
			accounts[account] = true
		}
	}
	index := map[uint16]int{}
	for _, instance := range instances {
		cluster := s.settings.scopeOf(instance.Cluster)
		if instance.Kind == registry.ServiceEntries {
			s.addresses.addEntryAddresses(d, in, instance)
		} else if len(instance.Addresses) > 0 {
			d.Addresses[cluster] = append(d.Addresses[cluster], instance.Addresses...)
			d.Yields = append(d.Yields, s.addresses.lostAddresses(in, instance)...)
		}
		if !instance.Headless {
			d.NodeLocal = d.NodeLocal || instance.NodeLocal
			d.Sticky = d.Sticky || instance.Sticky
		}
		var local map[netip.Addr]bool
		if in.headless {
			instance.Endpoints, local = s.addresses.checkEndpoints(in, instance)
		}
		for _, p := range instance.Ports {
			i, ok := index[p.Number]
			if !ok {
				i = len(d.Ports)
				index[p.Number] = len(d.Ports)
				d.Ports = append(d.Ports, mesh.Port{Number: p.Number, Protocol: p.Protocol})
			}
			d.Ports[i].Endpoints = s.addEndpoints(d.Ports[i].Endpoints, instance, p, accounts, local)
		}
	}
	for i := range d.Ports {
		d.Ports[i].Endpoints = distinct(d.Ports[i].Endpoints)
	}
}

// addEndpoints appends the endpoints of one port of a Service's instance, and decides which of them take mTLS. accounts
// has the NAMESPACE/sa/NAME of each identity of the Service. An endpoint with mTLS is left out until its identity is
// among them, because clients would reject it. local is nil unless the Service is headless, and then has the addresses
// that apply only in its namespace.
func (s *serviceDeriver) addEndpoints(
	all []mesh.Endpoint, in registry.Instance, p registry.ServicePort, accounts map[string]bool,
	local map[netip.Addr]bool,
) []mesh.Endpoint {
	hasIdentity := func(namespace, account string) bool { return accounts[namespace+"/sa/"+account] }
	all = slices.Grow(all, len(in.Endpoints))
	for _, e := range in.Endpoints {
		port := e.Port(p)
		// Without its pod, an endpoint would look like one that needs plaintext.
		if port == 0 || (e.Pod != "" && e.Owner == nil) {
			continue
		}
		if e.Owner == nil && e.Listed != nil && proxyOf(e.Listed) == callpath.Envoy { // else the slice's label decides
			e.Owner = e.Listed
		}
		source := cmp.Or(e.Owner, e.Slice)
		w := policy.Workload{
			Cluster: cmp.Or(s.objects.cluster, in.Cluster), Namespace: source.Namespace, Labels: source.Labels,
		}
		entry := e.Entry()
		mtls := w.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue
		if entry != nil {
			w.Labels = entry.Labels
			mtls = entry.Workload.Proxied
		}
		mtls = mtls && !s.refusesMTLS(w, port)
		if mtls && entry != nil && !hasIdentity(w.Namespace, entry.Workload.Account) {
			continue // secure naming does not list its identity yet
		}
		if mtls && e.Owner != nil {
			pod := e.Owner.Value.(*registry.Pod)
			mtls = pod.Capture.Has(port)
			if mtls && !hasIdentity(w.Namespace, pod.Account) {
				continue // secure naming does not list its identity yet
			}
		}
		endpoint := mesh.Endpoint{
			Address: e.Address.String(), Port: port, Cluster: s.settings.scopeOf(in.Cluster), NotReady: !e.Ready,
			MTLS: mtls, Local: local[e.Address], Draining: e.Draining && local == nil, Node: nodeOf(in, e),
		}
		if e.Ready && !in.NodeLocal && local == nil { // kube-proxy ignores the hints in all other cases
			hints := e.Topology()
			endpoint.ForNodes = hints.ForNodes
			endpoint.ForZones = hints.ForZones
		}
		all = append(all, endpoint)
	}
	return all
}

// nodeOf returns the only node whose clients may use an endpoint, or "".
func nodeOf(in registry.Instance, e registry.Endpoint) string {
	if !in.NodeLocal || in.Headless {
		return ""
	}
	return cmp.Or(e.Topology().Node, "(none)") // kube-proxy takes an endpoint without a node for a remote one
}

// refusesMTLS reports whether a workload's port refuses mTLS.
func (s *serviceDeriver) refusesMTLS(w policy.Workload, port uint16) bool {
	if s.policies == nil {
		return false
	}
	modes := s.policies.Peer(w)
	mode, _ := modes.At(port)
	return mode == policy.Disable
}

// addWaypoints adds the waypoints of a Service. A client in another cluster dials that cluster's address of a global
// Service, and its ztunnel may choose a waypoint here.
func (s *serviceDeriver) addWaypoints(d *mesh.Destination, service *registry.Object) {
	if s.settings.config.Ztunnel == nil || service.Kind != registry.Services || d.Headless {
		return
	}
	namespace := s.objects.registry.Get(namespaceKey(service.Cluster, service.Namespace))
	d.Waypoints = wds.WaypointsOf(service, namespace)
	if len(d.Waypoints) == 0 || !s.scopes.Global(namespace, service) {
		return
	}
	for _, cluster := range s.objects.allClusters.Clusters() {
		o := s.objects.allClusters.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: service.Name})
		if o != nil && cluster != service.Cluster {
			d.RemoteAddresses = append(d.RemoteAddresses, o.Value.(*registry.Service).Addresses...)
		}
	}
}

// buildClosed completes the destination of a Service that is over a limit. It must stay in the table, or connections to
// its addresses would pass through as plaintext. It keeps as many ports and endpoints as its allowance has claims, and
// blocks its addresses if it loses any.
func (s *serviceDeriver) buildClosed(d *mesh.Destination, in *serviceInput, a allowance) {
	var kept []registry.Instance
	for _, full := range in.instances {
		i := full
		service := *full.Service
		claimsEach := max(len(full.Addresses), 1)
		service.Ports = service.Ports[:min(len(service.Ports), a.claims/claimsEach)]
		i.Service = &service
		i.Endpoints = nil
		if in.headless && len(service.Ports) > 0 {
			i.Endpoints = full.Endpoints[:min(len(full.Endpoints), a.claims/len(service.Ports)-claimsEach)]
		}
		kept = append(kept, i)
		if len(i.Ports) < len(full.Ports) || (in.headless && len(i.Endpoints) < len(full.Endpoints)) {
			cluster := s.settings.scopeOf(i.Cluster)
			d.Blocked = collect.Put(d.Blocked, cluster, append(d.Blocked[cluster], s.addresses.ownedAddresses(in, full)...))
		}
	}
	s.addInstances(d, in, kept)
	for i := range d.Ports {
		d.Ports[i].TLS = mesh.ClosedTLS()
	}
	f := findingOf(in.instances[0].Object, a.closed, serviceClosed)
	f.closed = true
	in.found = append(in.found, f)
}

// distinct sorts endpoints and drops repeated ones, which occur while one moves between slices. Of repeated ones, a
// ready one stays, or else one that is draining.
func distinct(all []mesh.Endpoint) []mesh.Endpoint {
	compare := func(x, y mesh.Endpoint) int {
		return cmp.Or(strings.Compare(x.Cluster, y.Cluster), strings.Compare(x.Address, y.Address),
			cmp.Compare(x.Port, y.Port))
	}
	rank := map[bool]int{true: 1}
	slices.SortStableFunc(all, func(x, y mesh.Endpoint) int {
		return cmp.Or(compare(x, y), rank[x.NotReady]-rank[y.NotReady], rank[y.Draining]-rank[x.Draining])
	})
	return slices.CompactFunc(all, func(x, y mesh.Endpoint) bool { return compare(x, y) == 0 })
}
