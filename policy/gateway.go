package policy

import (
	"slices"

	"github.com/chancery-project/chancery/policy/gateway"
)

// Labels on the pods of Gateway API proxies.
const (
	gatewayName  = gateway.NameLabel
	gatewayClass = "gateway.networking.k8s.io/gateway-class-name"
	managedBy    = "gateway.istio.io/managed"
	waypoints    = "istio.io-mesh-controller"
)

// GatewayOf returns the Gateway whose proxy runs in a pod with these labels, or nil.
func GatewayOf(labels map[string]string) *Gateway {
	if labels[gatewayName] == "" {
		return nil
	}
	return &Gateway{Name: labels[gatewayName], Class: labels[gatewayClass], Waypoint: labels[managedBy] == waypoints}
}

// EffectiveGateway returns the workload's Gateway or, if that is not set, the one that its labels name. It is derived
// and not stored, because an agent accepts only a set whose Workload is exactly the one it asked for.
func (w *Workload) EffectiveGateway() *Gateway {
	if w.Gateway != nil {
		return w.Gateway
	}
	return GatewayOf(w.Labels)
}

// IsWaypoint reports whether the workload is a waypoint.
func (w *Workload) IsWaypoint() bool {
	g := w.EffectiveGateway()
	return g != nil && g.Waypoint
}

// IsIngress reports whether the workload implements a Gateway and is no waypoint.
func (w *Workload) IsIngress() bool {
	g := w.EffectiveGateway()
	return g != nil && !g.Waypoint
}

// Edge returns how the workload's proxy treats its clients.
func (w *Workload) Edge() gateway.Edge { return gateway.Of(w.Labels, w.IsIngress()) }

// Reaches reports whether a targetRef names a workload's gateway or one of its Services. namespace is that of the
// object that has the targetRef, and root says that this is the root namespace.
func (r TargetRef) Reaches(w *Workload, namespace string, root bool) bool {
	g := w.EffectiveGateway()
	if g == nil || (r.Namespace != "" && r.Namespace != namespace) { // a policy cannot target another namespace
		return false
	}
	switch {
	case r.Name == "": // invalid; see below
	case r.Kind == "Gateway":
		return r.Name == g.Name && namespace == w.Namespace
	case r.Kind == "GatewayClass":
		return root && r.Name == g.Class
	case r.isService():
		return g.Waypoint && w.Serves(r.Service(namespace)) // builds the name only if it can match
	}
	// Only an invalid object has another kind or no name. Its target is unknown, so it applies to everything that it
	// could mean.
	return root || namespace == w.Namespace ||
		slices.ContainsFunc(g.Services, func(s TargetRef) bool { return s.Namespace == namespace })
}

// Paths returns how the workload's proxy normalizes paths.
func (s *Set) Paths() PathNormalization { return s.pathsAt(s.Workload.Edge()) }

// pathsAt returns the mesh's path normalization, or the stricter one that a gateway applies.
func (s *Set) pathsAt(edge gateway.Edge) PathNormalization {
	switch {
	case edge.DecodesSlashes:
		return PathDecodeMerge
	case edge.StrictPaths && s.Mesh.Paths != PathDecodeMerge:
		return PathMerge
	}
	return s.Mesh.Paths
}
