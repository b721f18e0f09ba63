package wds

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file resolves Gateways to waypoints, and decides which waypoint a Service or pod uses. A limit says how far from
// the client the waypoint's pods may be: anywhere, sameNetwork or sameCluster. A stock ztunnel cannot apply such a
// limit, so it is sent a twin of the waypoint's Service that has only the endpoints within the limit.

const (
	labelWaypoint    = "istio.io/use-waypoint"
	labelCanary      = "istio.io/use-waypoint-canary"
	annotationWeight = "istio.io/use-waypoint-canary-weight"

	anywhere    = istioworkload.LoadBalancing_UNSPECIFIED_SCOPE
	sameCluster = istioworkload.LoadBalancing_CLUSTER
	sameNetwork = istioworkload.LoadBalancing_NETWORK
)

// waypoint is a Gateway, resolved to what is published.
type waypoint struct {
	*gateway
	service registry.Name // zero if its address is not a Service's
	pod     registry.Key  // if its address is a pod's
}

// gateways is what a view derives from all Gateways.
type gateways struct {
	waypoints map[registry.Key]waypoint
	services  map[registry.Name]bool      // the waypoints' Services; true if a local Gateway names it
	networks  map[string]*registry.Object // the gateway of each other network
	// byAddress has the namespaces in which Services and pods decide what a waypoint's IP address means.
	byAddress map[string]bool
}

// affected reports whether the changes require resolveGateways to run again.
func (g *gateways) affected(c registry.Changes) bool {
	for key := range c.Objects {
		holder := key.Kind == registry.Services || key.Kind == registry.Pods
		if key.Kind == Gateways || (holder && g.byAddress[key.Namespace]) {
			return true
		}
	}
	return false
}

// resolveGateways rebuilds b.gateways from all Gateways, and reports whether a waypoint or network gateway has changed.
func (b *builder) resolveGateways() bool {
	defer b.warnings.finish(registry.Key{Kind: Gateways})
	holders := sync.OnceValue(b.addressHolders)
	g := gateways{
		waypoints: map[registry.Key]waypoint{}, services: map[registry.Name]bool{},
		networks: map[string]*registry.Object{}, byAddress: map[string]bool{},
	}
	for _, o := range b.Registry.List(Gateways) {
		w := waypoint{gateway: o.Value.(*gateway)}
		network := b.network(o.Cluster)
		switch {
		case w.port == 0 || !b.visible(o.Cluster):
			continue
		case w.eastWest && o.Namespace != b.rootNamespace() && !slices.Contains(b.GatewayNamespaces, o.Namespace):
			b.warn(o, "it is ignored: a network gateway must be in %s or in mesh.ztunnel.gatewayNamespaces",
				b.rootNamespace())
			continue
		case w.eastWest:
			if !b.reachable(o.Cluster) && g.networks[network] == nil && (w.hostname != "" || w.address.IsValid()) {
				g.networks[network] = o
			}
			continue
		case w.hostname != "":
			if rest, ok := strings.CutSuffix(w.hostname, ".svc."+b.ClusterDomain); ok && strings.Count(rest, ".") == 1 {
				w.service.Name, w.service.Namespace, _ = strings.Cut(rest, ".")
			}
		case w.address.IsValid():
			w.service, w.pod = b.ownerOf(o, holders()[namespacedAddress{o.Namespace, w.address}])
			g.byAddress[o.Namespace] = true
		default: // no controller has written its status
			w.service = o.Name
		}
		// A waypoint's Service gets no waypoint itself. A Gateway that named another namespace's Service could
		// therefore take that Service's waypoint away.
		if w.service.Namespace != o.Namespace {
			w.service = registry.Name{}
		}
		g.waypoints[o.Key] = w
		g.services[w.service] = g.services[w.service] || b.local(o.Cluster)
	}
	before := b.gateways
	b.gateways = g
	return !maps.Equal(g.waypoints, before.waypoints) || !maps.Equal(g.networks, before.networks)
}

// isWaypoint reports whether a Service is a waypoint's. Such a Service gets no waypoint itself, so another cluster's
// Gateway must not be able to make a local Service one.
func (b *builder) isWaypoint(name registry.Name) bool {
	local, named := b.gateways.services[name]
	return local || (named && !b.hasLocal(name))
}

// hasLocal reports whether the view's cluster or the files have a Service.
func (b *builder) hasLocal(name registry.Name) bool {
	return b.Registry.Get(registry.Key{Cluster: b.cluster, Kind: registry.Services, Name: name}) != nil ||
		b.Registry.Get(registry.Key{Cluster: registry.Files, Kind: registry.Services, Name: name}) != nil
}

type namespacedAddress struct {
	namespace string
	address   netip.Addr
}

// addressHolders returns the Services and then the pods that have each address.
func (b *builder) addressHolders() map[namespacedAddress][]registry.Key {
	all := map[namespacedAddress][]registry.Key{}
	add := func(o *registry.Object, addresses []netip.Addr) {
		for _, a := range addresses {
			at := namespacedAddress{o.Namespace, a}
			all[at] = append(all[at], o.Key)
		}
	}
	for _, o := range b.Registry.List(registry.Services) {
		add(o, o.Value.(*registry.Service).Addresses)
	}
	for _, o := range b.Registry.List(registry.Pods) {
		add(o, o.Value.(*registry.Pod).Addresses)
	}
	return all
}

// ownerOf selects among the holders of a Gateway's IP address: a Service in its cluster, or a pod, preferably local.
func (b *builder) ownerOf(o *registry.Object, holders []registry.Key) (service registry.Name, pod registry.Key) {
	for _, key := range holders {
		if key.Kind == registry.Services && b.home(key.Cluster) == b.home(o.Cluster) {
			return key.Name, pod
		}
		if key.Kind == registry.Pods && b.reachable(key.Cluster) && (pod.Kind == nil || b.local(key.Cluster)) {
			pod = key
		}
	}
	return service, pod
}

// waypointNamed returns a Gateway of a cluster or of the files.
func (b *builder) waypointNamed(cluster string, name registry.Name) waypoint {
	if w, ok := b.waypoints[registry.Key{Cluster: b.home(cluster), Kind: Gateways, Name: name}]; ok {
		return w
	}
	return b.waypoints[registry.Key{Cluster: registry.Files, Kind: Gateways, Name: name}]
}

// use is an object's choice of a waypoint. The embedded waypoint is zero if the Gateway is missing or may not be used.
type use struct {
	waypoint
	name registry.Name // of the Gateway, as the label has it
	// refused is the Gateway if it exists and may not be used.
	refused *gateway
	from    *registry.Object // has the label: the object or its namespace
}

// choiceOf reads the waypoint's name from a label of an object, or else of its namespace, which may be nil. ok is false
// if neither has the label, or its value is "none". It sets only u.name and u.from.
func choiceOf(o, namespace *registry.Object, label string) (u use, ok bool) {
	u.from = o
	if o.Labels[label] == "" && namespace != nil {
		u.from = namespace
	}
	u.name = registry.Name{Namespace: cmp.Or(u.from.Labels[label+"-namespace"], o.Namespace), Name: u.from.Labels[label]}
	return u, u.name.Name != "" && u.name.Name != "none"
}

// WaypointsOf returns the Gateways of a Service's own namespace that its labels, or those of that namespace, name.
func WaypointsOf(service, namespace *registry.Object) (names []string) {
	for _, label := range []string{labelWaypoint, labelCanary} {
		u, ok := choiceOf(service, namespace, label)
		if !ok {
			break // a canary applies only beside a primary waypoint
		}
		if u.name.Namespace == service.Namespace {
			names = append(names, u.name.Name)
		}
	}
	return names
}

// ServesPods reports whether a Gateway is a waypoint of Chancery's for the addresses of pods. It may be nil.
func ServesPods(o *registry.Object) bool {
	return o != nil && o.Value.(*gateway).own && o.Value.(*gateway).workloads
}

// PodUses reports whether the labels of a pod, or those of its namespace, name a Gateway of that namespace.
func PodUses(pod, namespace *registry.Object, gateway registry.Name) bool {
	u, ok := choiceOf(pod, namespace, labelWaypoint)
	g := policy.GatewayOf(pod.Labels)
	return ok && u.name == gateway && (g == nil || !g.Waypoint)
}

// UsesOtherNamespace reports whether the labels of a Service or its namespace name a waypoint in another namespace.
func UsesOtherNamespace(service, namespace *registry.Object) bool {
	u, ok := choiceOf(service, namespace, labelWaypoint)
	return ok && u.name.Namespace != service.Namespace
}

// uses returns the waypoint that a label of an object or of its namespace names, resolved to its Gateway. ok is false
// if no waypoint is named.
func (b *builder) uses(o *registry.Object, label string) (u use, ok bool) {
	namespace := b.namespace(o)
	u, ok = choiceOf(o, namespace, label)
	if !ok {
		return u, false
	}
	w := b.waypointNamed(o.Cluster, u.name)
	if w.gateway == nil {
		return u, true
	}
	admitted := w.namespaces != nil && namespace != nil && w.namespaces.Matches(labels.Set(namespace.Labels))
	if u.name.Namespace == o.Namespace || admitted {
		u.waypoint = w
	} else {
		u.refused = w.gateway
	}
	return u, true
}

func forServices(g *gateway) bool  { return g.services }
func forWorkloads(g *gateway) bool { return g.workloads }

// waypointFor returns the waypoint that connections to an object must pass. A namespace's label does not apply if it
// names a waypoint for another kind of traffic; the object's own label always does.
func (b *builder) waypointFor(o *registry.Object, suits func(*gateway) bool) (use, bool) {
	u, ok := b.uses(o, labelWaypoint)
	if g := cmp.Or(u.gateway, u.refused); g != nil && !suits(g) {
		u.waypoint = waypoint{}
		u.refused = g
		ok = u.from == o
	}
	return u, ok
}

// required returns the address of a waypoint that connections must pass, and warns if the waypoint cannot be used.
func (b *builder) required(u use, limit istioworkload.LoadBalancing_Scope) *istioworkload.GatewayAddress {
	const prefix = "connections fail: waypoint %s "
	switch {
	case u.refused != nil:
		b.warn(u.from, prefix+"does not allow this namespace, or is not for this kind of traffic", u.name)
	case u.gateway == nil:
		b.warn(u.from, prefix+"is missing or invalid", u.name)
	case u.service == registry.Name{} && !b.usablePod(u, limit):
		b.warn(u.from, prefix+"has no usable address in its namespace", u.name)
	}
	return b.address(u, limit)
}

// twinHost returns the hostname of a Service (web.shop.svc.cluster.local), of its twin for a limit (that name plus
// .same-cluster.internal or .same-network.internal), or of one of copyNames (plus .waypoint.internal or
// .canary.internal).
func (b *builder) twinHost(name registry.Name, limit istioworkload.LoadBalancing_Scope) string {
	service, role, isCopy := strings.Cut(name.Name, ":")
	host := service + "." + name.Namespace + ".svc." + b.ClusterDomain
	if isCopy {
		return host + "." + role + ".internal"
	}
	if limit == anywhere {
		return host
	}
	return host + ".same-" + strings.ToLower(limit.String()) + ".internal"
}

// twin returns a copy of a waypoint's Service that has no address. Only the endpoints within the limit join it. A
// STRICT preference could not do that, because ztunnel would then require the same zone too, instead of preferring it.
func (b *builder) twin(s *istioworkload.Service, limit istioworkload.LoadBalancing_Scope) *istioworkload.Service {
	return &istioworkload.Service{
		Name: s.Name, Namespace: s.Namespace, Ports: s.Ports, LoadBalancing: s.LoadBalancing,
		Hostname: b.twinHost(registry.Name{Namespace: s.Namespace, Name: s.Name}, limit),
	}
}

// address returns the reference to a waypoint within a limit. For a waypoint that cannot be used, it names a host that
// does not exist, so that connections fail instead of bypassing the waypoint's policies.
func (b *builder) address(u use, limit istioworkload.LoadBalancing_Scope) *istioworkload.GatewayAddress {
	switch {
	case u.service != registry.Name{}:
		return byHostname(u.service.Namespace, b.twinHost(u.service, limit), u.port)
	case b.usablePod(u, limit):
		return byAddress(b.network(u.pod.Cluster), u.address.AsSlice(), u.port)
	}
	return byHostname(u.name.Namespace, u.name.Name+".unusable-waypoint.invalid", hbonePort)
}

// usablePod reports whether a waypoint's address is that of a pod within the limit.
func (b *builder) usablePod(u use, limit istioworkload.LoadBalancing_Scope) bool {
	return u.pod.Kind != nil && (limit != sameCluster || b.local(u.pod.Cluster))
}

func byHostname(namespace, host string, port uint32) *istioworkload.GatewayAddress {
	to := &istioworkload.NamespacedHostname{Namespace: namespace, Hostname: host}
	return &istioworkload.GatewayAddress{Destination: &istioworkload.GatewayAddress_Hostname{Hostname: to},
		HboneMtlsPort: port}
}

func byAddress(network string, ip []byte, port uint32) *istioworkload.GatewayAddress {
	to := &istioworkload.NetworkAddress{Network: network, Address: ip}
	return &istioworkload.GatewayAddress{Destination: &istioworkload.GatewayAddress_Address{Address: to},
		HboneMtlsPort: port}
}

// setWaypoints sets the waypoint of s and, if it has a canary, the weights of both. of has the Service's instances, and
// the first one's labels decide. It records in out which Services the result depends on, and which copies it needs.
func (b *builder) setWaypoints(out *service, s *istioworkload.Service, of []registry.Instance,
	limit istioworkload.LoadBalancing_Scope) {
	o := of[0].Object
	primary, ok := b.waypointFor(o, forServices)
	if !ok {
		return
	}
	// resolve returns the address of the primary waypoint (i is 0) or the canary (i is 1), and whether it has a usable
	// endpoint. If only some of its clusters have backends, the address is that of a copy; see failover.go.
	resolve := func(i int, u use) (_ *istioworkload.GatewayAddress, serving bool) {
		out.depends = append(out.depends, u.service)
		pods, _ := b.instances(u.service)
		kept := pods
		if u.own && limit == anywhere {
			kept = b.withBackends(u, pods, of)
		}
		serving = b.serving(u, kept, limit)
		if serving && len(kept) < len(pods) {
			out.copies[i] = kept
			u.service = copyNames(o.Name)[i]
		}
		return b.address(u, limit), serving
	}
	s.Waypoint = b.required(primary, limit)
	if primary.gateway != nil && primary.own && limit == anywhere {
		s.Waypoint, _ = resolve(0, primary)
	}
	canary, ok := b.uses(o, labelCanary)
	bothUsable := ok && primary.gateway != nil && canary.gateway != nil && canary.services
	overridden := primary.from == o && canary.from != o // a namespace's canary belongs to the namespace's waypoint
	if !bothUsable || overridden {
		return
	}
	weight, err := strconv.Atoi(cmp.Or(o.Annotations[annotationWeight], canary.from.Annotations[annotationWeight]))
	if err != nil || weight <= 0 || weight > 100 {
		return
	}
	// ztunnel draws a waypoint before it looks for an endpoint, so one without endpoints would fail its share.
	for i, weight := range []int{100 - weight, weight} {
		if to, serving := resolve(i, []use{primary, canary}[i]); weight > 0 && serving {
			s.WeightedWaypoints = append(s.WeightedWaypoints,
				&istioworkload.WeightedWaypoint{Destination: to, Weight: uint32(weight)})
		}
	}
}

// serving reports whether a waypoint has a usable endpoint within a limit, among some instances of its Service.
func (b *builder) serving(u use, instances []registry.Instance, limit istioworkload.LoadBalancing_Scope) bool {
	isUsable := func(e registry.Endpoint) bool { return usable(instances[0], e) }
	for _, in := range instances {
		routed := b.reachable(in.Cluster) || b.networks[b.network(in.Cluster)] != nil
		withinLimit := b.local(in.Cluster) || (limit == anywhere && routed)
		if withinLimit && slices.ContainsFunc(in.Endpoints, isUsable) {
			return true
		}
	}
	return b.usablePod(u, limit)
}
