// Package unenforced recognizes objects that configure a mesh and that Chancery does not enforce: other kinds of
// Istio, Linkerd, Kuma and the Gateway API, and misspelled kinds. `policy check` and the server both warn about them.
package unenforced

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/manifests"
	"github.com/chancery-project/chancery/policy/parse"
)

// projects maps the domain of API groups to the name of their project. Every kind of these projects is reported unless
// Chancery reads it or it is listed in ingress, so a new upstream kind needs no entry here.
var projects = map[string]string{
	"istio.io": "Istio", "linkerd.io": "Linkerd", "smi-spec.io": "Linkerd", kuma.Group: "Kuma",
	linkerd.GatewayGroup: "the Gateway API", "gateway.networking.x-k8s.io": "the Gateway API",
}

// ingress lists the Gateway API's kinds that another controller implements.
var ingress = []string{"Gateway", "GatewayClass", "ListenerSet", "XListenerSet", "ReferenceGrant"}

// MeshKinds returns the kinds besides Kubernetes' own that a server reads from mesh.files in some configuration.
func MeshKinds() []*registry.Kind {
	return append([]*registry.Kind{destinationrule.Kind, registry.ServiceEntries, registry.WorkloadEntries},
		kuma.Kinds...)
}

// IsSidecar reports whether a document is a Sidecar, which a server reads unless mesh.enforceRegistryOnly is false.
func IsSidecar(d yamldoc.Document) bool {
	return registry.KindOf([]*registry.Kind{registry.Sidecars}, d) != nil
}

// Why explains that a document is not enforced. It returns "" for kinds that Chancery reads, even if they are
// invalid, and for objects that do not configure a mesh.
func Why(d yamldoc.Document) string {
	if parse.Known(d) {
		return ""
	}
	d = registry.Typed(d)
	if k := registry.KindOf(MeshKinds(), d); k != nil && k.Kind == d.Kind && k.Group == d.Group() {
		return ""
	}
	if group, kind, ok := resembled(d); ok {
		return fmt.Sprintf("it resembles the kind %s of %s; check its kind and apiVersion", kind, group)
	}
	project := projectOf(d.Group())
	switch {
	case manifests.Resembles(d.Kind, linkerd.KindNamespace) && bytes.Contains(d.JSON, []byte(`"config.linkerd.io/default-in`)):
		return "config.linkerd.io/default-inbound-policy must be in metadata.annotations of a v1 Namespace; check for typos"
	case IsSidecar(d):
		return meshconfig.RegistryOnlyOff
	case project == "":
		return ""
	case strings.HasSuffix(d.Kind, "Route") && d.Group() != kuma.Group:
		if forGatewaysOnly(d) {
			return ""
		}
		return "only an HTTPRoute or GRPCRoute with a Server among its parents is enforced"
	case strings.HasPrefix(d.Group(), "gateway.") && slices.Contains(ingress, d.Kind):
		return ""
	}
	why := "Chancery does not implement this kind of " + project
	if host := protectedHost(d); host != "" {
		return fmt.Sprintf("%s; calls to %.253s go straight to the port that they dial, and get neither an egress "+
			"gateway nor another port's TLS", why, host)
	}
	if i := slices.IndexFunc(Kinds, func(k Kind) bool { return k.Group == d.Group() && k.Kind == d.Kind }); i >= 0 {
		why += "; " + Kinds[i].effect
	}
	return why
}

// Describe returns a warning about a document, with the reason why it is not enforced.
func Describe(d yamldoc.Document, why string) string {
	d = registry.Typed(d)
	return fmt.Sprintf("%s is not enforced: %s", strings.TrimSpace(fmt.Sprintf("%.80s %.253s", d.Kind, d.Name)), why)
}

// projectOf returns the project that an API group belongs to, such as "Istio" for networking.istio.io, or "".
func projectOf(group string) string {
	for domain, project := range projects {
		if strings.HasSuffix("."+strings.ToLower(group), "."+domain) {
			return project
		}
	}
	return ""
}

// Misspelled returns the one of kinds that a document names with a typo in its kind or group, or nil.
func Misspelled(kinds []*registry.Kind, d yamldoc.Document) *registry.Kind {
	group, kind, ok := resembled(registry.Typed(d))
	return collect.Find(kinds, func(k *registry.Kind) bool { return ok && k.Group == group && k.Kind == kind })
}

// resembled returns the enforced kind that a document names with a typo.
func resembled(d yamldoc.Document) (group, kind string, ok bool) {
	kinds := collect.Map(parse.Kinds(), func(k policy.APIKind) [2]string { return [2]string{k.Group, k.Kind} })
	for _, k := range MeshKinds() {
		kinds = append(kinds, [2]string{k.Group, k.Kind})
	}
	written := cmp.Or(d.Group(), d.APIVersion) // the version may be missing
	if slices.Contains(kinds, [2]string{d.Group(), d.Kind}) || slices.Contains(otherRoutes, d.Kind) {
		return "", "", false
	}
	for _, k := range kinds {
		// The document's group must resemble the kind's, or be of the same project. A document without a real group
		// passes too, but not for a kind as short as Server, which many names resemble.
		related := manifests.Resembles(written, k[0]) || projectOf(written) == projectOf(k[0]) ||
			(!strings.Contains(written, ".") && len(k[1]) > len(linkerd.KindServer))
		if related && manifests.Resembles(d.Kind, k[1]) {
			return k[0], k[1], true
		}
	}
	return "", "", false
}

// otherRoutes are real kinds, although some resemble HTTPRoute or GRPCRoute.
var otherRoutes = []string{"TCPRoute", "TLSRoute", "UDPRoute"}

// forGatewaysOnly reports whether a route has no parent in the mesh, such as a Service.
func forGatewaysOnly(d yamldoc.Document) bool {
	type parent struct {
		Kind string `json:"kind"`
	}
	var route struct {
		Spec struct {
			ParentRefs []parent `json:"parentRefs"`
		} `json:"spec"`
	}
	return d.DecodePart(&route) == nil && len(route.Spec.ParentRefs) > 0 &&
		!slices.ContainsFunc(route.Spec.ParentRefs, func(p parent) bool {
			return !slices.Contains(ingress, cmp.Or(p.Kind, "Gateway"))
		})
}
