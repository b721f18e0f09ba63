package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds/route"
	"github.com/chancery-project/chancery/policy"
)

// Limits of DescribeCall. A policy set can have 3 MiB.
const (
	maxBackendKinds = 10
	maxClosures     = 5
	maxCrashes      = 5
	policiesTimeout = 5 * time.Second
)

// callDescriber describes the calls of the clients that one publisher serves.
type callDescriber struct {
	settings   *Settings
	objects    *clusterObjects
	publisher  *publisher
	findings   *Findings   // of that publisher's objects
	publishers *Publishers // a waypoint may be in another cluster
	global     *globalGroup
	ztunnels   *Ztunnels       // nil without mesh.ztunnel
	pods       podwatch.Shared // may be nil

	// See Controller.Traffic.
	subscribe func(policy.Workload) meshsync.PolicySubscription
	notices   func(cluster, namespace, pod string) []enforcement.Notice
}

// describe adds the facts about the service or host that a client calls.
func (c *callDescriber) describe(
	ctx context.Context, f *callpath.Facts, client party, q *adminv1.DescribeCallRequest,
) error {
	c.describeCrash(f, client)
	service := registry.Name{Namespace: q.GetServiceNamespace(), Name: q.GetService()}
	// A call to an ExternalName Service of the client's namespace is a call to that Service's host.
	if x := c.objects.externalName(service); x != nil && service.Namespace == client.Namespace {
		q = &adminv1.DescribeCallRequest{Host: fullHost(x.ExternalName), Port: q.GetPort()}
	}
	if r, ok := c.publisher.table.Get(service.String()); ok && r.Destination != nil {
		return c.describeService(ctx, f, client, service, r.Destination, q.GetPort())
	}
	if q.GetHost() != "" {
		return c.describeHost(ctx, f, client, q)
	}
	return nil
}

// describeCrash adds the crash of a pod's proxy, if it has one.
func (c *callDescriber) describeCrash(f *callpath.Facts, p party) {
	if c.pods == nil || c.pods(p.Cluster) == nil || len(f.Crashes) == maxCrashes {
		return
	}
	if pod := c.pods(p.Cluster).Get(p.Namespace, p.Name); pod != nil {
		if crash := pod.CrashAt(time.Now()); crash != nil {
			f.Crashes = collect.AppendNew(f.Crashes,
				fmt.Sprintf("pod %s/%s cannot keep a proxy running: %s", p.Namespace, p.Name, crash))
		}
	}
}

// describeService adds the facts about a call to a port of a destination. published is the destination as the table has
// it, before any DestinationRule is applied. The port number 0 stands for the destination's only port.
func (c *callDescriber) describeService(
	ctx context.Context, f *callpath.Facts, client party, name registry.Name, published *mesh.Destination, number uint32,
) error {
	meshClient := mesh.Client{
		Cluster: client.Cluster, Namespace: client.Namespace, ServiceAccount: client.Account, Labels: client.labels,
	}
	if client.Proxy != callpath.Envoy { // only Envoy applies DestinationRules
		plain := *published
		plain.Rules = nil
		published = &plain
	}
	d := published.For(meshClient)
	f.Found = true
	f.Identities = d.Identities
	f.NodeLocal = d.NodeLocal
	f.External = d.External != nil
	if !f.External {
		f.Namespace = name.Namespace
	}
	f.Closures = c.findings.closures(name, client.Namespace)
	if len(d.Hosts) > 0 {
		f.Host = d.Hosts[0]
	}
	for _, p := range d.Ports {
		f.Ports = append(f.Ports, p.Number)
		if uint32(p.Number) == number || (number == 0 && len(d.Ports) == 1) {
			f.Port = &mesh.Port{Number: p.Number, Protocol: p.Protocol, TLS: p.TLS}
		}
	}
	if f.Port == nil {
		if number == 0 && len(f.Ports) > 1 {
			return status.Errorf(codes.InvalidArgument, "service %s has %d TCP ports; write %[1]s:PORT", name,
				len(f.Ports))
		}
		return nil
	}
	usable := ads.Usable(d, f.Port.Number, client.node, c.objects.zoneOf(client.node))
	if x := d.External; x != nil {
		f.Endpoints = len(x.Backends)
		for i := range x.Backends {
			if rule := x.Decide(&x.Backends[i], meshClient); rule.Deny && !x.Report {
				f.Denials = append(f.Denials, rule.By)
			}
		}
		f.Ready = len(usable)
		return nil
	}
	if client.Proxy == callpath.Ztunnel && c.ztunnels != nil {
		if err := c.describeRoute(ctx, f, client, name); err != nil {
			return err
		}
	}
	c.describeBackends(ctx, f, client, name, c.describeRemote(f, d, usable))
	return nil
}

// describeRoute adds what the client's ztunnel does with its connections to a service.
func (c *callDescriber) describeRoute(
	ctx context.Context, f *callpath.Facts, client party, service registry.Name,
) error {
	from := strings.TrimPrefix(client.Cluster+"/"+client.Namespace+"/"+client.Name, "/")
	route, err := c.ztunnels.server.Explain(ctx, from, fmt.Sprint(service, ":", f.Port.Number))
	if err != nil {
		return err
	}
	f.Elsewhere = client.Cluster != ""
	for _, h := range route.Hops {
		f.Elsewhere = f.Elsewhere && h.Workload != nil && h.Workload.ClusterId != client.Cluster
		if h.Waypoint {
			f.Waypoint = true
			c.describeWaypoint(ctx, f, service, h)
		}
		if h.Error != "" {
			f.RouteErrors = collect.AppendNew(f.RouteErrors, h.Error)
		}
	}
	return nil
}

// describeBackends counts a service's endpoints, and groups those that the client uses.
func (c *callDescriber) describeBackends(
	ctx context.Context, f *callpath.Facts, client party, service registry.Name, usable []mesh.Endpoint,
) {
	parties := map[string]party{}
	var ready []mesh.Endpoint
	instances, _ := c.publisher.entries.instancesOf(c.objects.registry, service)
	for _, in := range instances {
		i := slices.IndexFunc(in.Ports, func(p registry.ServicePort) bool { return p.Number == f.Port.Number })
		if scope := c.settings.scopeOf(in.Cluster); i < 0 || (scope != "" && scope != client.Cluster) {
			continue
		}
		podless := partiesOf(c.publisher).podless(service.Namespace, f.Identities)
		for _, e := range in.Endpoints {
			if e.Entry() != nil && client.Proxy != callpath.Envoy { // only Envoy gets WorkloadEntries
				continue
			}
			if e.Owner == nil && e.Listed != nil && proxyOf(e.Listed) != callpath.None {
				e.Owner = e.Listed
			}
			port := e.Port(in.Ports[i])
			p := partiesOf(c.publisher).partyAt(in.Cluster, e, port, podless)
			parties[e.Address.String()] = p
			if p.Namespace == service.Namespace { // a scoped admin may not see other pods
				c.describeCrash(f, p)
			}
			f.Endpoints++
			if !e.Ready || port == 0 {
				continue
			}
			f.Ready++
			ready = append(ready, mesh.Endpoint{Address: e.Address.String(), Port: port})
			needsIdentity := (e.Owner != nil || e.Entry() != nil) && p.Proxy == callpath.Envoy
			isOwnIdentity := func(id string) bool { return strings.HasSuffix(id, "/ns/"+p.Namespace+"/sa/"+p.Account) }
			if needsIdentity && !slices.ContainsFunc(f.Identities, isOwnIdentity) {
				f.Unnamed = collect.AppendNew(f.Unnamed, p.Account)
			}
		}
	}
	if client.Proxy != callpath.Envoy && !f.NodeLocal && len(ready) > 0 { // it may use any ready endpoint
		usable = ready
	}
	c.group(ctx, f, usable, parties)
}

// group adds the usable endpoints to f.Backends, with one item for those that are alike. Pods with the same labels have
// the same policies, so those are looked up once for each item. parties has the workload at each address.
func (c *callDescriber) group(
	ctx context.Context, f *callpath.Facts, usable []mesh.Endpoint, parties map[string]party,
) {
	ctx, cancel := context.WithTimeout(ctx, policiesTimeout)
	defer cancel()
	index := map[string]int{}
	for _, e := range usable {
		p := parties[e.Address]
		key := fmt.Sprintf("%q %q %q %q %d %t %q", p.Namespace, p.Account, p.Proxy, p.Marked, e.Port, e.MTLS, p.labels)
		if i, seen := index[key]; seen {
			f.Backends[i].Count++
		} else if len(f.Backends) == maxBackendKinds {
			f.Omitted++
		} else {
			ztunnelOfIstio := p.Marked == dataplane.Ztunnel && c.settings.config.Ztunnel == nil
			b := callpath.Backends{
				Workload: p.Workload, Address: e.Address, Count: 1, Port: e.Port, MTLS: e.MTLS,
				Policies: c.policiesOf(ctx, p), Delegated: p.Marked == dataplane.Istio || ztunnelOfIstio,
			}
			if c.notices != nil {
				b.Notices = c.notices(p.Cluster, p.Namespace, p.Name)
			}
			index[key] = len(f.Backends)
			f.Backends = append(f.Backends, b)
		}
	}
}

// policiesOf returns a workload's policies. It returns nil if the workload has no proxy, or if they do not arrive
// before ctx is canceled.
func (c *callDescriber) policiesOf(ctx context.Context, p party) *policy.Set {
	if c.subscribe == nil || p.Proxy == callpath.None {
		return nil
	}
	s := c.subscribe(policy.Workload{
		Cluster: cmp.Or(p.Cluster, c.objects.cluster), Namespace: p.Namespace, Name: p.Name,
		ServiceAccount: p.Account, Labels: p.labels, Gateway: p.gateway,
	})
	defer s.Close()
	for {
		set, _, changed := s.Set()
		if set != nil || !clock.Await(ctx, changed) {
			return set
		}
	}
}

// describeRemote adds the other clusters' endpoints of a port to the facts, and returns usable without those endpoints.
func (c *callDescriber) describeRemote(
	f *callpath.Facts, d *mesh.Destination, usable []mesh.Endpoint,
) []mesh.Endpoint {
	if g := c.publisher.global; g != nil {
		f.Global = g.globalService(nameOf(d.Name)) != nil
		for _, s := range g.others {
			if x, ok := s.Accepted.Get(d.Name); ok && len(x.Endpoints) > 0 {
				f.OfferedBy = append(f.OfferedBy, s.Name)
			}
		}
	}
	if f.Global {
		f.SourceErrors = append(f.SourceErrors, c.global.unreachablePeers(0)...)
	}
	port := d.Ports[slices.IndexFunc(d.Ports, func(p mesh.Port) bool { return p.Number == f.Port.Number })]
	remote := map[string]bool{}
	for _, e := range port.UsableRemote() { // sorted by cluster
		remote[e.Address] = true
		if n := len(f.Remote); n > 0 && f.Remote[n-1].Cluster == e.Cluster {
			f.Remote[n-1].Count++
		} else {
			f.Remote = append(f.Remote, callpath.Remote{Cluster: e.Cluster, Address: e.Address, Port: e.Port, Count: 1})
		}
	}
	if f.Client.Proxy != callpath.Envoy {
		f.Remote = nil
	}
	return slices.DeleteFunc(usable, func(e mesh.Endpoint) bool { return remote[e.Address] })
}

// describeWaypoint adds the waypoint of a hop to the facts, if an agent configures it. One pod stands for its cluster.
func (c *callDescriber) describeWaypoint(ctx context.Context, f *callpath.Facts, service registry.Name, h route.Hop) {
	pod := registry.Name{Namespace: h.Workload.GetNamespace(), Name: h.Workload.GetName()}
	p, err := partiesOf(c.publishers.meshWide).findClient(h.Workload.GetClusterId(), pod)
	gateway := policy.GatewayOf(p.labels)
	ours := err == nil && p.Marked == dataplane.Waypoint && gateway != nil
	alike := func(w callpath.Waypoint) bool { return w.Cluster == p.Cluster && w.Account == p.Account }
	if !ours || slices.ContainsFunc(f.Waypoints, alike) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, policiesTimeout)
	defer cancel()
	dialed, _ := netip.ParseAddrPort(h.Authority)
	w := callpath.Waypoint{Backends: callpath.Backends{
		Workload: p.Workload, Address: dialed.Addr().String(), Count: 1, Port: f.Port.Number, Policies: c.policiesOf(ctx, p),
	}}
	if p.Namespace == service.Namespace && slices.Contains(c.publishers.waypointsOf(p.Cluster, service), gateway.Name) {
		w.Service = service.String()
	}
	p.gateway = new(policy.Gateway) // package wds also subscribes with an empty Gateway for ztunnel
	w.AtZtunnel = c.policiesOf(ctx, p)
	f.Waypoints = append(f.Waypoints, w)
}
