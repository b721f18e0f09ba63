package wds

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/registry"
)

// This file builds the resources of a Service. An instance is the Service as one cluster defines it. The twins of a
// waypoint's Service are additional services that have only its endpoints in the client's cluster or network; see
// serviceBuilder.twin.

const annotationDistribution = "networking.istio.io/traffic-distribution"

// A Service with more than manyPorts ports gets no endpoints if ports times endpoints exceeds maxEndpointPorts. Each
// endpoint lists each port, so a small Service object could otherwise take a lot of memory.
const manyPorts, maxEndpointPorts = 100, 20_000

// service is what a view has derived from a Service.
type service struct {
	keys    []string                    // of its resources
	members map[registry.Key]membership // by pod
	depends []registry.Name             // the waypoints' Services whose endpoints it depends on
	copies  [2][]registry.Instance      // the instances for each of copyNames; cleared once the copies are built
}

// membership is what an endpoint's workload says about a Service.
type membership struct {
	ports    [][2]uint16 // pairs of the Service's port and the endpoint's port
	waypoint bool        // the Service is a waypoint's, and so has twins
	// allowAll is the health policy. ztunnel applies it when it receives a workload, so a change must resend those.
	allowAll bool
}

func (m membership) equal(o membership) bool {
	return m.waypoint == o.waypoint && m.allowAll == o.allowAll && slices.Equal(m.ports, o.ports)
}

// usable reports whether ztunnel may select an endpoint of a Service. base is the instance whose settings apply. An
// endpoint that names a pod which the registry has not seen is not usable.
func usable(base registry.Instance, e registry.Endpoint) bool {
	if e.Owner != nil {
		return base.PublishNotReady || e.Owner.Value.(*registry.Pod).Ready
	}
	return e.Pod == "" && (base.PublishNotReady || e.Ready)
}

// serviceBuilder builds the resources of Services, and remembers which pods belong to them.
type serviceBuilder struct {
	scope     *clusterScope
	gateways  *gatewayIndex
	waypoints *waypointRouter
	claims    *claims
	warnings  *warnings

	// built has what was derived from each Service, and from each of copyNames.
	built map[registry.Name]*service
	// dependents are the Services whose resources depend on a waypoint's Service.
	dependents  map[registry.Name]bool
	memberships map[registry.Key]map[registry.Name]membership // by pod, then by Service
}

// update rebuilds a Service and its copies, and adds the pods whose membership has changed to dirty.
func (b *serviceBuilder) update(batch batch, name registry.Name, dirty map[registry.Key]bool) {
	defer b.warnings.finish(registry.Key{Kind: registry.Services, Name: name})
	next, resources := b.build(name)
	next = b.set(batch, name, next, resources, dirty)
	for i, name := range copyNames(name) {
		copied, resources := b.buildCopy(name, next.copies[i])
		b.set(batch, name, copied, resources, dirty)
		next.copies[i] = nil
	}
}

// set replaces what was built from a Service with next and its resources, or removes it if next is nil. It adds
// the pods whose membership has changed to dirty. It returns next, or an empty service for nil.
func (b *serviceBuilder) set(
	batch batch, name registry.Name, next *service, resources []*Resource, dirty map[registry.Key]bool,
) *service {
	before := b.built[name]
	if before == nil {
		before = &service{}
	}
	delete(b.dependents, name)
	b.built[name] = next
	if next == nil {
		delete(b.built, name)
		next = &service{}
	} else if next.depends != nil {
		b.dependents[name] = true
	}
	next.keys = batch.replace(before.keys, resources)
	for pod := range before.members {
		if _, stays := next.members[pod]; !stays {
			collect.DeleteFrom(b.memberships, pod, name)
			dirty[pod] = true
		}
	}
	for pod, m := range next.members {
		if old, existed := before.members[pod]; !existed || !old.equal(m) {
			b.memberships[pod] = collect.Put(b.memberships[pod], name, m)
			dirty[pod] = true
		}
	}
	return next
}

// has reports whether a Service has resources.
func (b *serviceBuilder) has(name registry.Name) bool { return b.built[name] != nil }

// markDependents adds to changed the Services that depend on one in it, as their waypoint.
func (b *serviceBuilder) markDependents(changed map[registry.Name]bool) {
	for name := range b.dependents {
		if slices.ContainsFunc(b.built[name].depends, func(n registry.Name) bool { return changed[n] }) {
			changed[name] = true
		}
	}
}

// build returns the resources of a Service: itself, its twins, and those of its endpoints that are not pods.
func (b *serviceBuilder) build(name registry.Name) (*service, []*Resource) {
	instances, global := b.scope.instances(name)
	if len(instances) == 0 {
		return nil, nil
	}
	out, s, resources := b.describe(name, instances)
	limit := anywhere
	if !b.scope.config.SingleCluster {
		s.Extensions = scopeExtension(global)
		if !global {
			limit = sameCluster
		}
	}
	if !b.gateways.isWaypoint(name) {
		b.waypoints.setWaypoints(out, s, instances, limit)
	} else {
		resources = append(resources, serviceResource(b.twin(s, sameNetwork)))
		if !b.scope.config.SingleCluster {
			resources = append(resources, serviceResource(b.twin(s, sameCluster)))
		}
	}
	return out, append(resources, serviceResource(s))
}

// describe returns a Service without its scope and waypoints, and the resources of its endpoints that are not pods.
func (b *serviceBuilder) describe(
	name registry.Name, instances []registry.Instance,
) (out *service, s *istioworkload.Service, resources []*Resource) {
	base := instances[0]
	out = &service{members: map[registry.Key]membership{}}
	s = &istioworkload.Service{
		Name: name.Name, Namespace: name.Namespace, Hostname: b.scope.twinHost(name, anywhere), Canonical: true,
		LoadBalancing: b.loadBalancing(base), IpFamilies: families(instances),
	}
	for _, p := range base.Ports {
		s.Ports = append(s.Ports, &istioworkload.Port{ServicePort: uint32(p.Number), TargetPort: uint32(p.Target)})
	}
	for _, in := range instances {
		for _, a := range in.Addresses {
			if b.scope.reachable(in.Cluster) && !b.claims.keeps(in.Object, a) {
				continue
			}
			s.Addresses = append(s.Addresses, &istioworkload.NetworkAddress{Network: b.scope.network(in.Cluster),
				Address: a.AsSlice()})
		}
		if len(in.Ports) > manyPorts && len(in.Ports)*len(in.Endpoints) > maxEndpointPorts {
			b.warnings.add(in.Object,
				"its endpoints are left out: with more than %d ports, the limit is %d for all endpoints",
				manyPorts, maxEndpointPorts)
		} else if b.scope.reachable(in.Cluster) {
			resources = append(resources, b.endpoints(out, base, in)...)
		} else if w := b.behindGateway(s, base, in); w != nil {
			resources = append(resources, workloadResource(w, ""))
		}
	}
	return out, s, resources
}

// families returns the IP families of all instances together, so that no cluster's endpoints are excluded.
func families(instances []registry.Instance) (all istioworkload.IPFamilies) {
	for _, in := range instances {
		if !in.IPv4 && !in.IPv6 {
			return istioworkload.IPFamilies_AUTOMATIC
		}
		if in.IPv4 {
			all |= istioworkload.IPFamilies_IPV4_ONLY
		}
		if in.IPv6 {
			all |= istioworkload.IPFamilies_IPV6_ONLY // both bits are DUAL
		}
	}
	return all
}

// membership returns how an endpoint of the instance in belongs to its Service. base is the Service's first instance,
// whose settings apply in all clusters.
func (b *serviceBuilder) membership(base, in registry.Instance, e registry.Endpoint) membership {
	m := membership{waypoint: b.gateways.isWaypoint(base.Name), allowAll: base.PublishNotReady}
	for _, p := range in.Ports {
		if target := e.Port(p); target != 0 {
			m.ports = append(m.ports, [2]uint16{p.Number, target})
		}
	}
	return m
}

// endpoints records the pods of an instance as members, and returns workloads for its other endpoints.
func (b *serviceBuilder) endpoints(out *service, base, in registry.Instance) (resources []*Resource) {
	for _, e := range in.Endpoints {
		m := b.membership(base, in, e)
		if e.Owner != nil {
			// A pod is in several slices if it has both IP families, or while it moves.
			for _, p := range out.members[e.Owner.Key].ports {
				if !slices.ContainsFunc(m.ports, func(q [2]uint16) bool { return p[0] == q[0] }) {
					m.ports = append(m.ports, p)
				}
			}
			out.members[e.Owner.Key] = m
		} else if e.Pod == "" {
			w := b.scope.workload(in.Cluster, "/Service/"+in.Name.String()+"/"+e.Address.String())
			w.Name = in.Name.Name
			w.Namespace = in.Namespace
			w.Node = e.Topology().Node
			w.Addresses = [][]byte{e.Address.AsSlice()}
			w.Locality = &istioworkload.Locality{Zone: e.Topology().Zone}
			w.NetworkMode = istioworkload.NetworkMode_HOST_NETWORK // a slice must not claim a pod's address
			if !e.Ready {
				w.Status = istioworkload.WorkloadStatus_UNHEALTHY
			}
			if e.Listed != nil && UsesHBONE(e.Listed) {
				standFor(w, e.Listed)
			}
			b.scope.join(w, in.Name, m)
			resources = append(resources, workloadResource(w, m.salt(in.Name)))
		}
	}
	return resources
}

// standFor gives an endpoint's workload the identity of its pod. The pod's own workload does not join the Service, so
// that no other namespace can change it.
func standFor(w *istioworkload.Workload, pod *registry.Object) {
	w.Name = w.Namespace + "/" + w.Name // ztunnel finds its own pods by name, and must never find this
	w.Namespace = pod.Namespace
	w.ServiceAccount = pod.Value.(*registry.Pod).Account
	w.Node = pod.Value.(*registry.Pod).Node
	w.TunnelProtocol = istioworkload.TunnelProtocol_HBONE
}

// salt returns text to mix into the version of an endpoint's workload, so that the workload is sent again when allowAll
// changes.
func (m membership) salt(name registry.Name) string {
	if m.allowAll {
		return name.String() + " "
	}
	return ""
}

// behindGateway returns one workload for the pods of an instance on another network, and adds their identities to the
// Service. It returns nil if none can be reached.
func (b *serviceBuilder) behindGateway(s *istioworkload.Service, base, in registry.Instance) *istioworkload.Workload {
	via := b.gateways.current.networks[b.scope.network(in.Cluster)]
	pods := map[registry.Key]bool{}
	if via == nil {
		return nil
	}
	for _, e := range in.Endpoints {
		if e.Owner == nil || !UsesHBONE(e.Owner) {
			continue
		}
		id := "spiffe://" + b.scope.domain + "/ns/" + in.Namespace + "/sa/" + e.Owner.Value.(*registry.Pod).Account
		if i, found := slices.BinarySearch(s.SubjectAltNames, id); !found {
			s.SubjectAltNames = slices.Insert(s.SubjectAltNames, i, id)
		}
		if usable(base, e) {
			pods[e.Owner.Key] = true
		}
	}
	if len(pods) == 0 {
		return nil
	}
	w := b.scope.workload(in.Cluster, "/Service/"+in.Name.String())
	w.Name = in.Name.Name
	w.Namespace = in.Namespace
	w.TunnelProtocol = istioworkload.TunnelProtocol_HBONE
	w.Capacity = wrapperspb.UInt32(uint32(len(pods)))
	if g := via.Value.(*gateway); g.address.IsValid() {
		w.NetworkGateway = byAddress(w.Network, g.address.AsSlice(), g.port)
	} else {
		w.NetworkGateway = byHostname(via.Namespace, g.hostname, g.port)
	}
	m := membership{waypoint: b.gateways.isWaypoint(in.Name)}
	for _, p := range in.Ports { // the other side resolves the target port
		m.ports = append(m.ports, [2]uint16{p.Number, p.Number})
	}
	b.scope.join(w, in.Name, m)
	return w
}

// loadBalancing translates a Service's traffic distribution, internalTrafficPolicy and publishNotReadyAddresses. It
// returns nil if ztunnel's defaults apply.
func (b *serviceBuilder) loadBalancing(in registry.Instance) *istioworkload.LoadBalancing {
	lb := &istioworkload.LoadBalancing{}
	if in.PublishNotReady {
		lb.HealthPolicy = istioworkload.LoadBalancing_ALLOW_ALL
	}
	distribution := cmp.Or(in.TrafficDistribution, in.Annotations[annotationDistribution])
	if namespace := b.scope.namespace(in.Object); namespace != nil {
		distribution = cmp.Or(distribution, namespace.Annotations[annotationDistribution])
	}
	zone := []istioworkload.LoadBalancing_Scope{sameNetwork, istioworkload.LoadBalancing_REGION,
		istioworkload.LoadBalancing_ZONE}
	switch distribution = strings.ToLower(distribution); {
	case in.NodeLocal: // nodes of different clusters may have the same name
		lb.Mode = istioworkload.LoadBalancing_STRICT
		lb.RoutingPreference = []istioworkload.LoadBalancing_Scope{sameCluster, istioworkload.LoadBalancing_NODE}
	case distribution == "preferclose" || distribution == "prefersamezone":
		lb.Mode = istioworkload.LoadBalancing_FAILOVER
		lb.RoutingPreference = zone
	case distribution == "prefersamenode":
		lb.Mode = istioworkload.LoadBalancing_FAILOVER
		lb.RoutingPreference = append(zone, istioworkload.LoadBalancing_SUBZONE, istioworkload.LoadBalancing_NODE)
	case !in.PublishNotReady:
		return nil
	}
	return lb
}

// twin returns a copy of a waypoint's Service that has no address. Only the endpoints within the limit join it. A
// STRICT preference could not do that, because ztunnel would then require the same zone too, instead of preferring it.
func (b *serviceBuilder) twin(
	s *istioworkload.Service, limit istioworkload.LoadBalancing_Scope,
) *istioworkload.Service {
	return &istioworkload.Service{
		Name: s.Name, Namespace: s.Namespace, Ports: s.Ports, LoadBalancing: s.LoadBalancing,
		Hostname: b.scope.twinHost(registry.Name{Namespace: s.Namespace, Name: s.Name}, limit),
	}
}
