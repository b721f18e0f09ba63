package unenforced

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// Kind is a kind that Chancery does not implement.
type Kind struct {
	Group, Kind string
	// Resource and Version are set if clusters are searched for the kind. They are empty for a kind whose objects
	// usually belong to another controller.
	Resource, Version string
	effect            string // ends the warning: what does not happen, or what to use instead
}

const istioNetworking, istioExtensions = "networking.istio.io", "extensions.istio.io"

const backendTLS = "BackendTLSPolicy"

// Kinds are the unimplemented kinds for which a warning can name the consequence. The chart lets a server watch them,
// and sends most to its webhook.
var Kinds = []Kind{
	{istioNetworking, "Sidecar", "sidecars", "v1alpha3", ""}, // see IsSidecar
	{istioNetworking, "EnvoyFilter", "envoyfilters", "v1alpha3", "its filters do not run"},
	{istioNetworking, virtualService, "virtualservices", "v1alpha3", "requests go to the service that they address"},
	{istioExtensions, "WasmPlugin", "wasmplugins", "v1alpha1", "its plugin does not run"},
	{istioExtensions, "TrafficExtension", "trafficextensions", "v1alpha1", "its extension does not run"},
	{linkerd.Group, "EgressNetwork", "egressnetworks", "v1alpha1", "outbound traffic is not restricted by it"},
	{linkerd.Group, "HTTPLocalRateLimitPolicy", "httplocalratelimitpolicies", "v1alpha1", "requests are not rate limited"},
	{"access.smi-spec.io", "TrafficTarget", "", "", "use a Server and an AuthorizationPolicy"},
	{kuma.Group, "Mesh", "meshes", "v1alpha1", "none of its settings applies; see docs/integrations/kuma.md"},
	{kuma.Group, "MeshExternalService", "meshexternalservices", "v1alpha1", "use an ExternalService"},
	{kuma.Group, "MeshPassthrough", "meshpassthroughs", "v1alpha1", "see mesh.passthrough"},
	{kuma.Group, "MeshTLS", "meshtlses", "v1alpha1", "use a PeerAuthentication"},
	{kuma.Group, "MeshRateLimit", "meshratelimits", "v1alpha1", "requests are not rate limited"},
	{kuma.Group, "RateLimit", "ratelimits", "v1alpha1", "requests are not rate limited"},
	{linkerd.GatewayGroup, backendTLS, "backendtlspolicies", "v1",
		"proxies do not use its TLS settings; use a DestinationRule"},
}

// Document returns a document with only the kind's apiVersion and kind, and a name, for Why and Describe.
func (k Kind) Document(name string) yamldoc.Document {
	return yamldoc.Document{APIVersion: k.Group + "/" + k.Version, Kind: k.Kind, Name: name}
}

// Gap explains which restriction of an object of the kind is not enforced. It returns "" if the object has none.
func (k Kind) Gap(object []byte) string {
	d := k.Document("")
	d.JSON = object
	if !MayRestrict(d) {
		return ""
	}
	return Why(d)
}

// harmless are the kinds that only route, observe or describe traffic.
var harmless = []string{
	"Gateway", "Telemetry", "ProxyConfig", "WorkloadGroup", "WorkloadEntry", "ServiceEntry",
	"ServiceProfile", "TrafficSplit", "TrafficRoute", "MeshAccessLog", "MeshMetric", "MeshTrace", "MeshRetry",
	"MeshTimeout",
}

// MayRestrict reports whether a document may restrict traffic where it is implemented. An unknown kind is assumed to
// restrict traffic.
func MayRestrict(d yamldoc.Document) bool {
	kind := registry.Typed(d).Kind
	if kind == virtualService {
		return protectedHost(d) != "" || routesByClaims(d)
	}
	return !slices.Contains(harmless, kind) && (kind != backendTLS || !claimedByGateway(d))
}

// claimedByGateway reports whether a policy's status names a gateway controller other than Istio.
func claimedByGateway(d yamldoc.Document) bool {
	type ancestor struct {
		Controller string `json:"controllerName"`
	}
	var policy struct {
		Status struct {
			Ancestors []ancestor `json:"ancestors"`
		} `json:"status"`
	}
	other := func(a ancestor) bool { return !strings.HasPrefix(a.Controller, "istio.io/") }
	return d.DecodePart(&policy) == nil && slices.ContainsFunc(policy.Status.Ancestors, other)
}
