package control

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// maxListed limits the endpoints and the entries that the description of a host names.
const maxListed = 5

// describeHost describes a call to a DNS name or an IP address.
func (c *callDescriber) describeHost(
	ctx context.Context, f *callpath.Facts, client party, q *adminv1.DescribeCallRequest,
) error {
	host := q.GetHost()
	port := q.GetPort()
	meshClient := mesh.Client{Cluster: client.Cluster, Namespace: client.Namespace, Labels: client.labels}
	if d := c.meshDestination(meshClient, host); d != nil {
		return c.describeService(ctx, f, client, nameOf(d.Name), d, port)
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		for _, o := range c.objects.registry.Holders(ip) {
			if pod, ok := o.Value.(*registry.Pod); ok && !pod.HostNetwork {
				return status.Errorf(codes.InvalidArgument, "%s is the address of pod %s; name its service", ip, o.Name)
			}
		}
	}
	if port == 0 || port > math.MaxUint16 {
		return nil // a name without a port is taken for a service's
	}
	x := c.publisher.egress.plan.Load()
	at := opening{scope{client.Cluster, client.Namespace}, host, uint16(port)}
	d := x.reached(at)
	if d == nil && c.isNamespace(client, q.GetServiceNamespace()) {
		return nil // SERVICE.NAMESPACE, with a service that does not exist
	}
	f.Outside = &callpath.Outside{WhyClosed: x.whyNoPassthrough(meshClient)}
	f.Outside.Passthrough = f.Outside.WhyClosed == ""
	if d == nil {
		if taker := x.takerOf(at); taker != nil && !f.Outside.Passthrough {
			f.Outside.TakenBy = taker.Outside.By
		}
		f.Outside.Unlisted = x.whyCannotOpen(scope{c.settings.scopeOf(client.Cluster), client.Namespace}) != ""
		f.Outside.TLSOnly = x.refusal(meshClient, host, uint16(port))
		f.Outside.Misses = c.misses(client, host, port)
		return nil
	}
	p := d.For(meshClient).Ports[0]
	for _, e := range p.Endpoints[:min(len(p.Endpoints), maxListed)] {
		f.Outside.Wildcard = f.Outside.Wildcard || strings.HasPrefix(e.Address, "*")
		if strings.ContainsAny(e.Address, "*/") { // a wildcard or a subnet
			e.Address = host
		}
		f.Outside.Endpoints = append(f.Outside.Endpoints, net.JoinHostPort(e.Address, fmt.Sprint(e.Port)))
	}
	p.Endpoints = nil
	f.Found = true
	f.Port = &p
	f.Outside.Entry = d.Outside.By
	f.Closures = c.findings.closures(registry.Name{Namespace: client.Namespace}, client.Namespace)
	return nil
}

// isNamespace reports whether the client's cluster has a namespace of a name.
func (c *callDescriber) isNamespace(client party, name string) bool {
	return name == client.Namespace || c.objects.registry.Get(namespaceKey(client.Cluster, name)) != nil
}

// meshDestination returns the service or external service that a client reaches at a host or an address, or nil.
func (c *callDescriber) meshDestination(client mesh.Client, host string) (found *mesh.Destination) {
	root := c.settings.config.RootNamespace
	names := []string{kuma.HostPrefix + host, client.Namespace + "/" + host, root + "/" + host}
	if service, ok := strings.CutSuffix(host, ".mesh"); ok {
		names = append(names, kuma.ServicePrefix+service)
	}
	for _, name := range names {
		if r, ok := c.publisher.table.Get(name); ok && r.Destination != nil {
			return r.Destination
		}
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return nil
	}
	c.publisher.table.eachDestination(func(d *mesh.Destination) {
		own := strings.HasPrefix(d.Name, client.Namespace+"/")
		has := func(by map[string][]netip.Addr) bool {
			return slices.Contains(by[""], ip) || slices.Contains(by[client.Cluster], ip)
		}
		isEndpoint := func(e mesh.Endpoint) bool { return e.Address == host && (own || !e.Local) }
		hasEndpoint := func(p mesh.Port) bool { return slices.ContainsFunc(p.Endpoints, isEndpoint) }
		byAddress := has(d.Addresses) || (own && has(d.LocalAddresses))
		byEndpoint := d.Headless && slices.ContainsFunc(d.Ports, hasEndpoint)
		if d.Outside == nil && (byAddress || byEndpoint) {
			found = d
		}
	})
	return found
}

// misses says why the ServiceEntries that name a host or an address do not open its port to a client.
func (c *callDescriber) misses(client party, host string, port uint32) (all []string) {
	ip, _ := netip.ParseAddr(host)
	names := func(pattern string) bool { return mesh.MatchesHost(pattern, host) }
	found := c.publisher.egress.plan.Load().found
	for _, o := range c.objects.registry.List(registry.ServiceEntries) {
		e := o.Value.(*registry.Entry)
		if !slices.ContainsFunc(e.Hosts, names) &&
			!slices.ContainsFunc(e.Addresses, func(p netip.Prefix) bool { return p.Contains(ip) }) {
			continue
		}
		causes := collect.Map(o.Warnings, policy.Problem.String)
		for _, f := range found {
			if f.Key == o.Key {
				causes = append(causes, f.cause)
			}
		}
		hasPort := func(p registry.OutsidePort) bool { return uint32(p.Number) == port }
		switch x := e.Outside; {
		case o.Namespace != client.Namespace && o.Namespace != c.settings.config.RootNamespace:
			all = append(all, fmt.Sprintf("ServiceEntry %s serves only its own namespace", o.Name))
			continue
		case x == nil: // the entry is not for hosts outside the mesh, so only the causes above apply
		case !slices.ContainsFunc(x.Ports, hasPort):
			causes = slices.Insert(causes, 0, fmt.Sprint("it does not open port ", port))
		case x.ExportTo != nil && !slices.Contains(x.ExportTo, client.Namespace):
			causes = slices.Insert(causes, 0, "it is not exported to the namespace "+client.Namespace)
		case !ip.IsValid() && len(x.Ranges) > 0:
			causes = append(causes, "it may open only its addresses; ask about one of those")
		}
		// These come first, because the client's namespace can do something about them.
		all = slices.Insert(all, 0, fmt.Sprintf("ServiceEntry %s: %s", o.Name, strings.Join(causes, "; ")))
	}
	return all[:min(len(all), maxListed)]
}
