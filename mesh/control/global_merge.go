package control

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/registry"
)

// globalPart is a global Service in one pass, with its destination. That has only local endpoints until addRemote runs.
type globalPart struct {
	service *registry.Object
	*mesh.Destination
}

// exchange exports the global Services of an update, and then adds the other clusters' endpoints to them. A cluster
// therefore never passes on what it has from another.
func (g *globalExchange) exchange(next update) {
	var parts []globalPart
	change := global.Exports{}
	for key, r := range next {
		if r != nil && r.Destination == nil {
			continue
		}
		change[key] = nil
		if p := (globalPart{g.globalService(nameOf(key)), r.AsDestination()}); g.crossesClusters(p) {
			g.dropInheritedIdentities(p)
			parts = append(parts, p)
			change[key] = g.exportOf(p)
		}
	}
	first := !g.table.published()
	_ = g.own.Update(change, first) // only a peer's excess is an error
	g.own.SetCurrent()
	if first {
		g.awaitExports()
	}
	for _, p := range parts {
		g.addRemote(p)
	}
}

// crossesClusters reports whether a Service is global, open, and of a kind that can have remote endpoints.
func (g *globalExchange) crossesClusters(p globalPart) bool {
	const local = "its traffic stays in its cluster"
	switch {
	// The Service is removed, not global, or closed.
	case p.service == nil || p.Destination == nil || len(p.Ports) == 0 || p.Ports[0].TLS.Mode == mesh.Closed:
	case p.Headless:
		g.services.warn(p.service, "it is global, but headless", local)
	case p.NodeLocal:
		g.services.warn(p.service, "it is global, but has internalTrafficPolicy: Local", local)
	default:
		return true
	}
	return false
}

// dropInheritedIdentities keeps other clusters from naming an identity of another namespace. Secure naming gives a
// Service without a local identity those of all clusters. Only local endpoints with mutual TLS need any of them.
func (g *globalExchange) dropInheritedIdentities(p globalPart) {
	secured := func(port mesh.Port) bool {
		return slices.ContainsFunc(port.Endpoints, func(e mesh.Endpoint) bool { return e.MTLS })
	}
	if !slices.ContainsFunc(p.Ports, secured) {
		p.Identities = nil
	}
	p.Identities = slices.DeleteFunc(slices.Clone(p.Identities), func(id string) bool {
		_, inNamespace := g.serviceAccountOf(p, id)
		return !inNamespace && g.naming.InheritsIn(g.objects.cluster, p.Name, id)
	})
}

// serviceAccountOf returns the service account of an identity, and whether it is one of the Service's namespace.
func (g *globalExchange) serviceAccountOf(p globalPart, id string) (account string, inNamespace bool) {
	_, account, _ = strings.CutLast(id, "/sa/")
	return account, slices.Contains(g.identitiesOf(p, account), id)
}

// exportOf returns what the other clusters get of a Service, or nil.
func (g *globalExchange) exportOf(p globalPart) *global.Export {
	x := new(global.Export)
	plaintext := false
	for _, id := range p.Identities {
		if account, inNamespace := g.serviceAccountOf(p, id); inNamespace {
			x.Accounts = append(x.Accounts, account)
		}
	}
	// mixed is set if identities of other namespaces serve the Service too. Those are not exported.
	mixed := len(x.Accounts) < len(p.Identities)
	ofOtherNamespace := func(ip netip.Addr) bool {
		owner, _ := g.services.addresses.lookUp(p.service, ip)
		return owner != nil && owner.Namespace != p.service.Namespace
	}
	x.Accounts = collect.Distinct(x.Accounts)
	scope := g.objects.settings.scopeOf(g.objects.cluster)
	for _, port := range p.Ports {
		for _, e := range port.Endpoints {
			ip, err := netip.ParseAddr(e.Address)
			switch {
			case err != nil || e.NotReady || e.Cluster != scope: // not a ready IP endpoint of this cluster
			case e.MTLS && mixed && ofOtherNamespace(ip): // other clusters accept only the Accounts
			case e.MTLS:
				x.Endpoints = append(x.Endpoints, global.Endpoint{Port: port.Number, Target: netip.AddrPortFrom(ip, e.Port)})
			default:
				plaintext = true
			}
		}
	}
	if plaintext {
		g.services.warn(p.service, "it is global, and has endpoints without mutual TLS", "other clusters do not get those")
	}
	if n := len(x.Endpoints); n > global.MaxEndpoints {
		x.Endpoints = evenSample(x.Endpoints, global.MaxEndpoints)
		g.services.warn(p.service, fmt.Sprintf("it is global, and has %d endpoints", n),
			fmt.Sprintf("other clusters get %d of them", global.MaxEndpoints))
	}
	if err := global.Check(p.Name, x); err != nil {
		g.services.warn(p.service, err.Error(), "other clusters get none of its endpoints")
		return nil
	}
	if len(x.Accounts) == 0 {
		return nil
	}
	return x
}

// evenSample returns at most n endpoints at even distances, so that each port keeps its share.
func evenSample(all []global.Endpoint, n int) []global.Endpoint {
	if len(all) <= n {
		return all
	}
	out := make([]global.Endpoint, n)
	for i := range out {
		out[i] = all[i*len(all)/n]
	}
	return out
}

// identitiesOf returns the SPIFFE IDs of an account in a Service's namespace.
func (g *globalExchange) identitiesOf(p globalPart, account string) []string {
	return g.naming.IdentitiesOf(p.service.Cluster, p.service.Namespace, account)
}

// addRemote adds the other clusters' endpoints and identities to a destination. They count towards no budget, so that
// they never close a Service. Instead, each cluster has an equal share of the room that the Service has left.
func (g *globalExchange) addRemote(p globalPart) {
	used := g.services.encodedCost(p.service.Name)
	for _, s := range g.others {
		x, ok := s.Accepted.Get(p.Name)
		if !ok || len(x.Accounts) == 0 {
			continue
		}
		var ids []string
		for _, account := range x.Accounts {
			ids = append(ids, g.identitiesOf(p, account)...)
		}
		names := len(p.Ports) * (len(strings.Join(ids, `","`)) + len(`"",`)) // a proxy has them once for each port
		room := max((maxServiceBytes-used)/len(g.others)-names, 0) / (endpointBytes + len(s.Name))
		if room < len(x.Endpoints) {
			g.services.warn(p.service, fmt.Sprintf("it has room for %d of the %d endpoints in cluster %s", room,
				len(x.Endpoints), s.Name), "proxies do not use the others")
		}
		if room > 0 {
			p.Identities = collect.Distinct(slices.Concat(p.Identities, ids))
			g.addRemoteEndpoints(p, s.Name, evenSample(x.Endpoints, room))
		}
	}
	for i := range p.Ports {
		p.Ports[i].Remote = distinct(p.Ports[i].Remote)
	}
}

// addRemoteEndpoints adds the endpoints that match a port and an address family of the local Service, unless a local
// pod or Service has their address.
func (g *globalExchange) addRemoteEndpoints(p globalPart, cluster string, all []global.Endpoint) {
	dialed := p.service.Value.(*registry.Service).Addresses
	for _, e := range all {
		ip := e.Target.Addr()
		i := slices.IndexFunc(p.Ports, func(port mesh.Port) bool { return port.Number == e.Port })
		sameFamily := len(dialed) == 0 || slices.ContainsFunc(dialed, func(a netip.Addr) bool { return a.Is4() == ip.Is4() })
		if i >= 0 && sameFamily && len(g.objects.registry.Holders(ip)) == 0 {
			p.Ports[i].Remote = append(p.Ports[i].Remote,
				mesh.Endpoint{Address: ip.String(), Port: e.Target.Port(), Cluster: cluster, MTLS: true})
		}
	}
}
