package dependents

import (
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file finds the proxies that the agents of this release refuse to configure.

// Upgrade marks a plan as an upgrade, which outdated proxies hold back.
type Upgrade struct {
	// AskServers returns the connected proxies that are too old, by NAMESPACE/NAME or by their agent's SPIFFE ID. A
	// value is true if the proxy is refused already. If the servers do not answer, it returns none, because the upgrade
	// may be their repair. If it is nil, the tags of the pods' images decide.
	AskServers func(context.Context) map[string]bool
}

// outdatedProxies is a feature that no target has.
var outdatedProxies = feature{
	name:   "support for outdated proxies, such as Envoy before 1.40",
	values: "mesh.injection.proxyImage",
}

// oldEnvoyImage matches the tags that the Envoy project has given to those releases, in any registry.
var oldEnvoyImage = regexp.MustCompile(`envoy[^/:]*:([a-z-]+-)?v1\.[1-3]\d\b`)

// outdated returns the removal of the outdated proxies' configuration, unless the plan cannot affect any.
func (u *Upgrade) outdated(ctx context.Context, installed, target *Release) []Removal {
	if u == nil || !installed.mayConfigureProxies() || !target.mayConfigureProxies() {
		return nil
	}
	r := Removal{feature: outdatedProxies}
	// The hook can ask only servers of its own release, and only if both allow `kubectl chancery`.
	if u.AskServers == nil || !installed.has("kubernetesAdmins") || !target.has("kubernetesAdmins") {
		r.feature.usedBy = (*pod).hasOldEnvoyImage
		return []Removal{r}
	}
	const image = "mesh.injection.pod.proxyImage"
	newImage := stringAt(installed.Server, image) != stringAt(target.Server, image)
	refused := u.AskServers(ctx)
	for _, workload := range slices.Sorted(maps.Keys(refused)) {
		if !refused[workload] || !newImage { // another image takes nothing from a refused proxy, and may repair it
			namespace, name, _ := strings.Cut(workload, "/")
			r.pods.Group = r.pods.With(namespace, name)
		}
	}
	if r.pods.Workloads == 0 {
		return nil
	}
	return []Removal{r}
}

// mayConfigureProxies reports whether a release has the mesh, or only agents, whose servers may have it.
func (r *Release) mayConfigureProxies() bool {
	return r.has("mesh") || (r.Server == nil && r.Agent != nil)
}

// hasOldEnvoyImage reports whether the pod is injected or a waypoint, and its proxy's image has an outdated tag.
func (p *pod) hasOldEnvoyImage(string) bool {
	return slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool {
		return c.Name == dataplane.ProxyContainer && oldEnvoyImage.MatchString(c.Image)
	})
}

func (r Removal) isOfOutdatedProxies() bool { return r.feature.name == outdatedProxies.name }
