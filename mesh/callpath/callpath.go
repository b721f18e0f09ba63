// Package callpath defines what a server knows about the path from a pod to a service. Servers collect it, and
// mesh/meshwhy judges it. Fields may be added but never changed.
package callpath

import (
	"net/netip"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/policy"
)

// Proxy is the kind of proxy that a workload has.
type Proxy string

// Kinds of proxies.
const (
	None    Proxy = ""
	Envoy   Proxy = "Envoy"
	Ztunnel Proxy = "ztunnel"
	Linkerd Proxy = "Linkerd"
)

// Enforcer returns the kind of data plane that enforces the workload's policies. Marked takes precedence over Proxy.
func (w Workload) Enforcer() dataplane.Enforcer {
	if w.Marked != "" {
		return w.Marked
	}
	switch w.Proxy {
	case Envoy:
		return dataplane.Injected
	case Ztunnel:
		return dataplane.Ztunnel
	case Linkerd:
		return dataplane.Linkerd
	}
	return dataplane.None
}

// Workload is a pod, or an endpoint that has none.
type Workload struct {
	Cluster   string `json:"cluster,omitempty"` // empty for one from files
	Namespace string `json:"namespace"`
	Name      string `json:"name,omitempty"` // empty if the pod is unknown
	Account   string `json:"account,omitempty"`
	Proxy     Proxy  `json:"proxy,omitempty"`
	// Marked is the enforcer that a pod's labels and annotations indicate. It tells apart the kinds of Envoy.
	Marked dataplane.Enforcer `json:"marked,omitempty"`
	// Addresses may be unknown.
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// Backends are the usable endpoints that have the same port, identity, proxy and policies.
type Backends struct {
	// Workload and Address are those of the first of these endpoints.
	Workload
	Address string `json:"address"`
	Count   int    `json:"count"`
	Port    uint16 `json:"port"`
	// MTLS is set if automatic mTLS applies to them.
	MTLS bool `json:"mtls,omitempty"`
	// Policies is nil if there is no proxy, or if they are unknown.
	Policies *policy.Set `json:"policies,omitempty"`
	// Delegated is set if istiod configures the proxy.
	Delegated bool `json:"delegated,omitempty"`
	// Service names the called Service, if these endpoints are the pods of a waypoint that serves it.
	Service string `json:"service,omitempty"`
	// Notices are the policies that the first endpoint's proxy, if it has one, does not enforce as written.
	Notices []enforcement.Notice `json:"notices,omitempty"`
}

// Remote are the endpoints of a global Service in one other cluster.
type Remote struct {
	Cluster string `json:"cluster"`
	// Address and Port are those of the first of these endpoints.
	Address string `json:"address"`
	Port    uint16 `json:"port"`
	Count   int    `json:"count"`
}

// Facts describe one call.
type Facts struct {
	Client Workload `json:"client"`
	// TrustDomains are the local ones, the current one first.
	TrustDomains []string `json:"trustDomains"`
	// SourceErrors say why the facts may be stale.
	SourceErrors []string `json:"sourceErrors,omitempty"`
	// Scoped is set in an answer to a scoped admin.
	Scoped bool `json:"scoped,omitempty"`
	// Cilium is set if Cilium's agent runs on the client's node.
	Cilium bool `json:"cilium,omitempty"`

	// Crashes describe the proxies that keep crashing, in the client's pod and in the first few of the service's.
	Crashes []string `json:"crashes,omitempty"`

	// Found is set if the service exists. Ports are all of its ports, and Port is nil if it lacks the one asked for.
	Found bool     `json:"found,omitempty"`
	Host  string   `json:"host,omitempty"`
	Ports []uint16 `json:"ports,omitempty"`
	// Namespace is the service's. It is empty for a destination outside the mesh.
	Namespace string `json:"namespace,omitempty"`
	// Port is as the client's proxy sees it, but without endpoints.
	Port       *mesh.Port `json:"port,omitempty"`
	Identities []string   `json:"identities,omitempty"`
	NodeLocal  bool       `json:"nodeLocal,omitempty"`
	// Closures describe the objects that close the service or may close it.
	Closures []string `json:"closures,omitempty"`

	// Endpoints counts the service's endpoints in the client's cluster, and Ready those that are ready.
	Endpoints int `json:"endpoints"`
	Ready     int `json:"ready"`
	// Unnamed are the service accounts of ready endpoints that proxies do not get, because secure naming lacks them.
	Unnamed  []string   `json:"unnamed,omitempty"`
	Backends []Backends `json:"backends,omitempty"`
	// Omitted counts the usable endpoints that are not in Backends, because there are too many kinds.
	Omitted int `json:"omitted,omitempty"`

	// Global is set if the service is global, and the client's cluster has opted in. OfferedBy names the other clusters
	// that export endpoints for it, and Remote has those that the client's proxy fails over to.
	Global    bool     `json:"global,omitempty"`
	OfferedBy []string `json:"offeredBy,omitempty"`
	Remote    []Remote `json:"remote,omitempty"`

	// External is set for a destination outside the mesh. Denials name the rules that deny its backends to the client.
	External bool     `json:"external,omitempty"`
	Denials  []string `json:"denials,omitempty"`

	// Outside is set for a host or an address that is neither a service's nor an external service's.
	Outside *Outside `json:"outside,omitempty"`

	// RouteErrors are the failures of a client's ztunnel. Waypoint is set if it sends the call to one.
	RouteErrors []string `json:"routeErrors,omitempty"`
	Waypoint    bool     `json:"waypoint,omitempty"`
	// Elsewhere is set if the client's ztunnel sends every connection to another cluster.
	Elsewhere bool `json:"elsewhere,omitempty"`
	// Waypoints are those that an agent configures.
	Waypoints []Waypoint `json:"waypoints,omitempty"`
}

// Waypoint is a pod of a waypoint, with the address and port that the client dials.
type Waypoint struct {
	Backends
	// AtZtunnel has the policies that ztunnel applies to the pod.
	AtZtunnel *policy.Set `json:"atZtunnel,omitempty"`
}
