package wds

import (
	"cmp"
	"slices"
	"strconv"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file decides which waypoint a Service or pod uses. A limit says how far from the client the waypoint's pods may
// be: anywhere, sameNetwork or sameCluster. A stock ztunnel cannot apply such a limit, so it is sent a twin of the
// waypoint's Service that has only the endpoints within the limit.

const (
	labelWaypoint    = "istio.io/use-waypoint"
	labelCanary      = "istio.io/use-waypoint-canary"
	annotationWeight = "istio.io/use-waypoint-canary-weight"

	anywhere    = istioworkload.LoadBalancing_UNSPECIFIED_SCOPE
	sameCluster = istioworkload.LoadBalancing_CLUSTER
	sameNetwork = istioworkload.LoadBalancing_NETWORK
)

// waypointChoice is an object's choice of a waypoint. The embedded waypoint is zero if the Gateway is missing or may
// not be used.
type waypointChoice struct {
	waypoint
	name registry.Name // of the Gateway, as the label has it
	// refused is the Gateway if it exists and may not be used.
	refused *gateway
	from    *registry.Object // has the label: the object or its namespace
}

// choiceOf reads the waypoint's name from a label of an object, or else of its namespace, which may be nil. ok is false
// if neither has the label, or its value is "none". It sets only u.name and u.from.
func choiceOf(o, namespace *registry.Object, label string) (u waypointChoice, ok bool) {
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

// waypointRouter decides which waypoint the connections to a Service, a pod or an entry must pass.
type waypointRouter struct {
	scope    *clusterScope
	gateways *gatewayIndex
	warnings *warnings
}

// uses returns the waypoint that a label of an object or of its namespace names, resolved to its Gateway. ok is false
// if no waypoint is named.
func (r *waypointRouter) uses(o *registry.Object, label string) (u waypointChoice, ok bool) {
	namespace := r.scope.namespace(o)
	u, ok = choiceOf(o, namespace, label)
	if !ok {
		return u, false
	}
	w := r.gateways.waypointNamed(o.Cluster, u.name)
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
func (r *waypointRouter) waypointFor(o *registry.Object, suits func(*gateway) bool) (waypointChoice, bool) {
	u, ok := r.uses(o, labelWaypoint)
	if g := cmp.Or(u.gateway, u.refused); g != nil && !suits(g) {
		u.waypoint = waypoint{}
		u.refused = g
		ok = u.from == o
	}
	return u, ok
}

// required returns the address of a waypoint that connections must pass, and warns if the waypoint cannot be used.
func (r *waypointRouter) required(
	u waypointChoice, limit istioworkload.LoadBalancing_Scope,
) *istioworkload.GatewayAddress {
	const prefix = "connections fail: waypoint %s "
	switch {
	case u.refused != nil:
		r.warnings.add(u.from, prefix+"does not allow this namespace, or is not for this kind of traffic", u.name)
	case u.gateway == nil:
		r.warnings.add(u.from, prefix+"is missing or invalid", u.name)
	case u.service == registry.Name{} && !r.usablePod(u, limit):
		r.warnings.add(u.from, prefix+"has no usable address in its namespace", u.name)
	}
	return r.address(u, limit)
}

// address returns the reference to a waypoint within a limit. For a waypoint that cannot be used, it names a host that
// does not exist, so that connections fail instead of bypassing the waypoint's policies.
func (r *waypointRouter) address(
	u waypointChoice, limit istioworkload.LoadBalancing_Scope,
) *istioworkload.GatewayAddress {
	switch {
	case u.service != registry.Name{}:
		return byHostname(u.service.Namespace, r.scope.twinHost(u.service, limit), u.port)
	case r.usablePod(u, limit):
		return byAddress(r.scope.network(u.pod.Cluster), u.address.AsSlice(), u.port)
	}
	return byHostname(u.name.Namespace, u.name.Name+".unusable-waypoint.invalid", hbonePort)
}

// usablePod reports whether a waypoint's address is that of a pod within the limit.
func (r *waypointRouter) usablePod(u waypointChoice, limit istioworkload.LoadBalancing_Scope) bool {
	return u.pod.Kind != nil && (limit != sameCluster || r.scope.local(u.pod.Cluster))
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
func (r *waypointRouter) setWaypoints(out *service, s *istioworkload.Service, of []registry.Instance,
	limit istioworkload.LoadBalancing_Scope) {
	o := of[0].Object
	primary, ok := r.waypointFor(o, forServices)
	if !ok {
		return
	}
	// resolve returns the address of the primary waypoint (i is 0) or the canary (i is 1), and whether it has a usable
	// endpoint. If only some of its clusters have backends, the address is that of a copy; see failover.go.
	resolve := func(i int, u waypointChoice) (_ *istioworkload.GatewayAddress, serving bool) {
		out.depends = append(out.depends, u.service)
		pods, _ := r.scope.instances(u.service)
		kept := pods
		if u.own && limit == anywhere {
			kept = r.withBackends(u, pods, of)
		}
		serving = r.serving(u, kept, limit)
		if serving && len(kept) < len(pods) {
			out.copies[i] = kept
			u.service = copyNames(o.Name)[i]
		}
		return r.address(u, limit), serving
	}
	s.Waypoint = r.required(primary, limit)
	if primary.gateway != nil && primary.own && limit == anywhere {
		s.Waypoint, _ = resolve(0, primary)
	}
	canary, ok := r.uses(o, labelCanary)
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
		if to, serving := resolve(i, []waypointChoice{primary, canary}[i]); weight > 0 && serving {
			s.WeightedWaypoints = append(s.WeightedWaypoints,
				&istioworkload.WeightedWaypoint{Destination: to, Weight: uint32(weight)})
		}
	}
}

// serving reports whether a waypoint has a usable endpoint within a limit, among some instances of its Service.
func (r *waypointRouter) serving(
	u waypointChoice, instances []registry.Instance, limit istioworkload.LoadBalancing_Scope,
) bool {
	isUsable := func(e registry.Endpoint) bool { return usable(instances[0], e) }
	for _, in := range instances {
		routed := r.scope.reachable(in.Cluster) || r.gateways.current.networks[r.scope.network(in.Cluster)] != nil
		withinLimit := r.scope.local(in.Cluster) || (limit == anywhere && routed)
		if withinLimit && slices.ContainsFunc(in.Endpoints, isUsable) {
			return true
		}
	}
	return r.usablePod(u, limit)
}
