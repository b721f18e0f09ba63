package control

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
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
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Limits of DescribeCall. A policy set can have 3 MiB.
const (
	maxBackendKinds = 10
	maxClosures     = 5
	policiesTimeout = 5 * time.Second
)

// Traffic is the admin service chancery.v1.Traffic, which collects the facts about one call for `chancery why`. The
// Controller may be nil.
type Traffic struct {
	adminv1.UnimplementedTrafficServer
	Controller *Controller
	// Subscribe subscribes to a workload's policies as its agent would. It is nil if policies are not configured.
	Subscribe func(policy.Workload) meshsync.PolicySubscription
	// Notices returns the policies that a pod's proxy does not enforce as written. Optional.
	Notices func(cluster, namespace, pod string) []enforcement.Notice
}

// party is one end of a call.
type party struct {
	callpath.Workload
	labels  map[string]string
	node    string
	gateway *policy.Gateway // overrides the labels
}

// DescribeCall returns what the server knows about the path from a pod to a service.
func (t Traffic) DescribeCall(
	ctx context.Context, q *adminv1.DescribeCallRequest,
) (*adminv1.DescribeCallResponse, error) {
	c := t.Controller
	if err := c.admit(ctx); err != nil {
		return nil, err
	}
	client, err := c.findClient(q.GetCluster(), registry.Name{Namespace: q.GetPodNamespace(), Name: q.GetPod()})
	// The receiver is a copy. From here on, its Controller is the one that serves the client's cluster.
	t.Controller = c.viewOf(cmp.Or(client.Cluster, q.GetCluster()))
	// If the client was not found although some cluster has synced, that is the more useful error.
	if !t.Controller.published() && (err == nil || !slices.ContainsFunc(c.views, (*Controller).published)) {
		return nil, status.Errorf(codes.FailedPrecondition, "the mesh's sources are not synced yet: %q", c.failures(0))
	}
	if err != nil {
		return nil, err
	}
	f := &callpath.Facts{
		Client: client.Workload, TrustDomains: c.trustDomains(), SourceErrors: c.failures(0),
		Cilium: c.hasCilium(client),
	}
	service := registry.Name{Namespace: q.GetServiceNamespace(), Name: q.GetService()}
	// A call to an ExternalName Service of the client's namespace is a call to that Service's host.
	if x := t.Controller.externalName(service); x != nil && service.Namespace == client.Namespace {
		q = &adminv1.DescribeCallRequest{Host: fullHost(x.ExternalName), Port: q.GetPort()}
	}
	if r, ok := t.Controller.table.Get(service.String()); ok && r.Destination != nil {
		if err := t.describeService(ctx, f, client, service, r.Destination, q.GetPort()); err != nil {
			return nil, err
		}
	} else if q.GetHost() != "" {
		if err := t.describeHost(ctx, f, client, q); err != nil {
			return nil, err
		}
	}
	facts, err := json.Marshal(f)
	return &adminv1.DescribeCallResponse{Facts: facts}, err
}

// findClient looks for a pod in the registry, then for a WorkloadEntry, and then among connected agents' workloads.
func (c *Controller) findClient(cluster string, pod registry.Name) (party, error) {
	var found []party
	wanted := func(o *registry.Object) bool {
		return cluster == "" || o.Cluster == cluster || o.Cluster == registry.Files
	}
	for _, in := range c.registry.Clusters() {
		if o := c.registry.Get(registry.Key{Cluster: in, Kind: registry.Pods, Name: pod}); o != nil && wanted(o) {
			found = append(found, partyOf(o))
		}
	}
	if s := c.entries.space(pod.Namespace); s != nil && len(found) == 0 {
		found = collect.Map(collect.Filter(s.named[pod.Name], wanted), partyOfEntry)
	}
	if len(found) == 0 {
		found = c.subscribed(func(w policy.Workload) bool {
			inCluster := cluster == "" || w.Cluster == "" || w.Cluster == cluster
			return inCluster && w.Namespace == pod.Namespace && w.Name == pod.Name
		})
	}
	switch {
	case len(found) == 0:
		return party{}, status.Errorf(codes.NotFound, "the mesh has no pod %.200s; check the name and the cluster", pod)
	case found[0].Cluster != found[len(found)-1].Cluster && cluster == "":
		return party{}, status.Errorf(codes.InvalidArgument, "pod %s is in several clusters; give --cluster", pod)
	}
	found[0].Cluster = cmp.Or(found[0].Cluster, cluster)
	return found[0], nil
}

// subscribed returns the workloads whose agents follow their policies at this replica.
func (c *Controller) subscribed(keep func(policy.Workload) bool) (all []party) {
	if c.env.Policies == nil {
		return nil
	}
	for _, w := range c.env.Policies.Workloads() {
		if keep(w) {
			all = append(all, party{labels: w.Labels, Workload: callpath.Workload{
				Cluster: w.Cluster, Namespace: w.Namespace, Name: w.Name, Account: w.ServiceAccount, Proxy: callpath.Envoy,
			}})
		}
	}
	return all
}

// partyOf describes a pod.
func partyOf(o *registry.Object) party {
	pod := o.Value.(*registry.Pod)
	p := party{labels: o.Labels, node: pod.Node, Workload: callpath.Workload{
		Namespace: o.Namespace, Name: o.Name.Name, Account: pod.Account, Addresses: pod.Addresses, Proxy: proxyOf(o),
		Marked: dataplane.OfPod(o.Labels, o.Annotations),
	}}
	if o.Cluster != registry.Files {
		p.Cluster = o.Cluster
	}
	return p
}

// partyOfEntry describes the workload of a WorkloadEntry.
func partyOfEntry(o *registry.Object) party {
	e := o.Value.(*registry.Entry)
	p := party{labels: e.Labels, Workload: callpath.Workload{
		Namespace: o.Namespace, Name: o.Name.Name, Account: e.Workload.Account,
	}}
	if a := e.Workload.Endpoint.Address; a.IsValid() {
		p.Addresses = append(p.Addresses, a)
	}
	if e.Workload.Proxied {
		p.Proxy = callpath.Envoy
	}
	if o.Cluster != registry.Files {
		p.Cluster = o.Cluster
	}
	return p
}

// proxyOf returns the kind of proxy that the labels and annotations of a pod or an EndpointSlice declare.
func proxyOf(o *registry.Object) callpath.Proxy {
	switch e := dataplane.OfPod(o.Labels, o.Annotations); {
	case o.Labels[mesh.ProxyLabel] == mesh.ProxyLabelValue: // this label decides on automatic mTLS
		return callpath.Envoy
	case e == dataplane.Ztunnel || e == dataplane.Waypoint:
		return callpath.Ztunnel
	case e == dataplane.Linkerd:
		return callpath.Linkerd
	}
	return callpath.None
}

// hasCilium reports whether Cilium's agent runs on the client's node.
func (c *Controller) hasCilium(client party) bool {
	if client.node == "" {
		return false
	}
	for o := range c.registry.AllPods() {
		if o.Labels["k8s-app"] == "cilium" && partyOf(o).Cluster == client.Cluster && partyOf(o).node == client.node {
			return true
		}
	}
	return false
}

// describeService adds the facts about a call to a port of a destination. published is the destination as the table has
// it, before any DestinationRule is applied. The port number 0 stands for the destination's only port.
func (t Traffic) describeService(
	ctx context.Context, f *callpath.Facts, client party, name registry.Name, published *mesh.Destination, number uint32,
) error {
	c := t.Controller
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
	f.Closures = c.closures(name, client.Namespace)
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
	usable := ads.Usable(d, f.Port.Number, client.node, c.zoneOf(client.node))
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
	if client.Proxy == callpath.Ztunnel && c.top.wds != nil {
		if err := t.describeRoute(ctx, f, client, name); err != nil {
			return err
		}
	}
	t.describeBackends(ctx, f, client, name, c.describeRemote(f, d, usable))
	return nil
}

// describeRoute adds what the client's ztunnel does with its connections to a service.
func (t Traffic) describeRoute(ctx context.Context, f *callpath.Facts, client party, service registry.Name) error {
	from := strings.TrimPrefix(client.Cluster+"/"+client.Namespace+"/"+client.Name, "/")
	route, err := t.Controller.top.wds.Explain(ctx, from, fmt.Sprint(service, ":", f.Port.Number))
	if err != nil {
		return err
	}
	f.Elsewhere = client.Cluster != ""
	for _, h := range route.Hops {
		f.Elsewhere = f.Elsewhere && h.Workload != nil && h.Workload.ClusterId != client.Cluster
		if h.Waypoint {
			f.Waypoint = true
			t.describeWaypoint(ctx, f, service, h)
		}
		if h.Error != "" {
			f.RouteErrors = collect.AppendNew(f.RouteErrors, h.Error)
		}
	}
	return nil
}

// closures describes the faulty objects that can close a service to the clients of a namespace.
func (c *Controller) closures(service registry.Name, client string) (all []string) {
	reach := []string{service.Namespace, client, c.settings.config.RootNamespace}
	for _, o := range c.faulty() {
		own := registry.Name{Namespace: o.Namespace, Name: o.Name}
		rule := o.Kind == destinationrule.Kind.Kind && slices.Contains(reach, o.Namespace)
		if o.Closed && (rule || own.String() == service.String()) && len(all) < maxClosures {
			all = append(all, fmt.Sprintf("%s %s: %s", o.Kind, own, strings.Join(o.Errors, "; ")))
		}
	}
	return all
}

// describeBackends counts a service's endpoints, and groups those that the client uses.
func (t Traffic) describeBackends(
	ctx context.Context, f *callpath.Facts, client party, service registry.Name, usable []mesh.Endpoint,
) {
	c := t.Controller
	parties := map[string]party{}
	var ready []mesh.Endpoint
	instances, _ := c.instancesOf(service)
	for _, in := range instances {
		i := slices.IndexFunc(in.Ports, func(p registry.ServicePort) bool { return p.Number == f.Port.Number })
		if scope := c.scopeOf(in.Cluster); i < 0 || (scope != "" && scope != client.Cluster) {
			continue
		}
		podless := c.podless(service.Namespace, f.Identities)
		for _, e := range in.Endpoints {
			if e.Entry() != nil && client.Proxy != callpath.Envoy { // only Envoy gets WorkloadEntries
				continue
			}
			if e.Owner == nil && e.Listed != nil && proxyOf(e.Listed) != callpath.None {
				e.Owner = e.Listed
			}
			port := e.Port(in.Ports[i])
			p := c.partyAt(in.Cluster, e, port, podless)
			parties[e.Address.String()] = p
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
	t.group(ctx, f, usable, parties)
}

// partyAt describes the workload behind a port of an endpoint. podless describes an endpoint that has neither a pod nor
// an entry.
func (c *Controller) partyAt(cluster string, e registry.Endpoint, port uint16, podless party) party {
	if e.Entry() != nil {
		return partyOfEntry(e.Slice)
	}
	pod := e.Owner
	if pod == nil && proxyOf(e.Slice) == callpath.None { // clients send plaintext, which a pod there may refuse
		pod = c.proxiedPodAt(cluster, e.Address)
	}
	if pod == nil {
		podless.Proxy = proxyOf(e.Slice)
		if podless.labels == nil {
			podless.labels = e.Slice.Labels
		}
		return podless
	}
	p := partyOf(pod)
	if p.Proxy == callpath.Envoy && !pod.Value.(*registry.Pod).Capture.Has(port) {
		p.Proxy = callpath.None
		p.Marked = dataplane.None
	}
	return p
}

// proxiedPodAt returns the pod with a proxy that has an address, or nil.
func (c *Controller) proxiedPodAt(cluster string, a netip.Addr) *registry.Object {
	return collect.Find(c.registry.Holders(a), func(o *registry.Object) bool {
		pod, _ := o.Value.(*registry.Pod)
		return pod != nil && !pod.HostNetwork && o.Cluster == cluster && proxyOf(o) != callpath.None
	})
}

// podless returns what is known of the endpoints that have no pod: the service's account if it has only one, and the
// name and labels of a connected agent with that account.
func (c *Controller) podless(namespace string, identities []string) party {
	accounts := map[string]bool{}
	p := party{Workload: callpath.Workload{Namespace: namespace}}
	for _, id := range identities {
		_, p.Account, _ = strings.CutLast(id, "/ns/"+namespace+"/sa/")
		accounts[p.Account] = true
	}
	if len(accounts) != 1 {
		return party{Workload: callpath.Workload{Namespace: namespace}}
	}
	all := c.subscribed(func(w policy.Workload) bool { return w.Namespace == namespace && w.ServiceAccount == p.Account })
	if len(all) == 0 || slices.ContainsFunc(all, func(x party) bool { return !maps.Equal(x.labels, all[0].labels) }) {
		return p
	}
	return all[0]
}

// group adds the usable endpoints to f.Backends, with one item for those that are alike. Pods with the same labels have
// the same policies, so those are looked up once for each item. parties has the workload at each address.
func (t Traffic) group(ctx context.Context, f *callpath.Facts, usable []mesh.Endpoint, parties map[string]party) {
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
			ztunnelOfIstio := p.Marked == dataplane.Ztunnel && t.Controller.settings.config.Ztunnel == nil
			b := callpath.Backends{
				Workload: p.Workload, Address: e.Address, Count: 1, Port: e.Port, MTLS: e.MTLS,
				Policies: t.policiesOf(ctx, p), Delegated: p.Marked == dataplane.Istio || ztunnelOfIstio,
			}
			if t.Notices != nil {
				b.Notices = t.Notices(p.Cluster, p.Namespace, p.Name)
			}
			index[key] = len(f.Backends)
			f.Backends = append(f.Backends, b)
		}
	}
}

// policiesOf returns a workload's policies. It returns nil if the workload has no proxy, or if they do not arrive
// before ctx is canceled.
func (t Traffic) policiesOf(ctx context.Context, p party) *policy.Set {
	if t.Subscribe == nil || p.Proxy == callpath.None {
		return nil
	}
	s := t.Subscribe(policy.Workload{
		Cluster: cmp.Or(p.Cluster, t.Controller.cluster), Namespace: p.Namespace, Name: p.Name,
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
