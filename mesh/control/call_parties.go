package control

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/callpath"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
)

// party is one end of a call.
type party struct {
	callpath.Workload
	labels  map[string]string
	node    string
	gateway *policy.Gateway // overrides the labels
}

// partyFinder finds the workloads at the ends of a call.
type partyFinder struct {
	registry *registry.Registry
	entries  *entryIndex
	policies *percluster.Attachers // nil if policies are not configured
}

func partiesOf(p *publisher) partyFinder {
	return partyFinder{p.objects.registry, p.entries, p.policies}
}

// findClient looks for a pod in the registry, then for a WorkloadEntry, and then among connected agents' workloads.
func (pf partyFinder) findClient(cluster string, pod registry.Name) (party, error) {
	var found []party
	wanted := func(o *registry.Object) bool {
		return cluster == "" || o.Cluster == cluster || o.Cluster == registry.Files
	}
	for _, in := range pf.registry.Clusters() {
		if o := pf.registry.Get(registry.Key{Cluster: in, Kind: registry.Pods, Name: pod}); o != nil && wanted(o) {
			found = append(found, partyOf(o))
		}
	}
	if s := pf.entries.space(pod.Namespace); s != nil && len(found) == 0 {
		found = collect.Map(collect.Filter(s.named[pod.Name], wanted), partyOfEntry)
	}
	if len(found) == 0 {
		found = pf.subscribed(func(w policy.Workload) bool {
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
func (pf partyFinder) subscribed(keep func(policy.Workload) bool) (all []party) {
	if pf.policies == nil {
		return nil
	}
	for _, w := range pf.policies.Workloads() {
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
func (pf partyFinder) hasCilium(client party) bool {
	if client.node == "" {
		return false
	}
	for o := range pf.registry.AllPods() {
		if o.Labels["k8s-app"] == "cilium" && partyOf(o).Cluster == client.Cluster && partyOf(o).node == client.node {
			return true
		}
	}
	return false
}

// partyAt describes the workload behind a port of an endpoint. podless describes an endpoint that has neither a pod nor
// an entry.
func (pf partyFinder) partyAt(cluster string, e registry.Endpoint, port uint16, podless party) party {
	if e.Entry() != nil {
		return partyOfEntry(e.Slice)
	}
	pod := e.Owner
	if pod == nil && proxyOf(e.Slice) == callpath.None { // clients send plaintext, which a pod there may refuse
		pod = pf.proxiedPodAt(cluster, e.Address)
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
func (pf partyFinder) proxiedPodAt(cluster string, a netip.Addr) *registry.Object {
	return collect.Find(pf.registry.Holders(a), func(o *registry.Object) bool {
		pod, _ := o.Value.(*registry.Pod)
		return pod != nil && !pod.HostNetwork && o.Cluster == cluster && proxyOf(o) != callpath.None
	})
}

// podless returns what is known of the endpoints that have no pod: the service's account if it has only one, and the
// name and labels of a connected agent with that account.
func (pf partyFinder) podless(namespace string, identities []string) party {
	accounts := map[string]bool{}
	p := party{Workload: callpath.Workload{Namespace: namespace}}
	for _, id := range identities {
		_, p.Account, _ = strings.CutLast(id, "/ns/"+namespace+"/sa/")
		accounts[p.Account] = true
	}
	if len(accounts) != 1 {
		return party{Workload: callpath.Workload{Namespace: namespace}}
	}
	all := pf.subscribed(func(w policy.Workload) bool { return w.Namespace == namespace && w.ServiceAccount == p.Account })
	if len(all) == 0 || slices.ContainsFunc(all, func(x party) bool { return !maps.Equal(x.labels, all[0].labels) }) {
		return p
	}
	return all[0]
}
