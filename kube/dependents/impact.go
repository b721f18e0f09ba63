package dependents

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// Pods counts pods, and names the first few.
type Pods struct{ dataplane.Group }

func (s *Pods) add(p *pod) { s.Group = s.With(p.Namespace, p.Name) }

// String returns, for example, "2 pods: shop/db, shop/web".
func (s Pods) String() string {
	return text.Count(s.Workloads, "pod") + ": " + text.Sample(s.Examples, s.Workloads)
}

// Removal is a feature that is, or would be, taken from its users.
type Removal struct {
	feature  feature
	instance string
	pods     Pods
	// certificates are the users of certificatesFeature.
	certificates dataplane.Group
}

// String names the feature, its values and its users.
func (r Removal) String() string {
	users := "available to " + r.pods.String()
	if r.isOfOutdatedProxies() { // some may be on machines
		users = "used by " + text.Sample(r.pods.Examples, r.pods.Workloads)
	} else if r.isOfCertificates() {
		count := r.certificates.Workloads
		users = "used by " + text.Count(count, "Certificate") + ": " + text.Sample(r.certificates.Examples, count)
	} else if r.feature.usedBy == nil {
		users = "whose users cannot be seen from this cluster"
	} else if r.feature.evident {
		users = "used by " + r.pods.String()
	}
	return fmt.Sprintf("%s (%s), %s", r.feature.title(r.instance), r.feature.values, users)
}

// Remedy says how to keep a removal from affecting anyone, if the general advice to keep the installed values or to
// move the pods does not fit. Backticks mark the text to copy.
func (r Removal) Remedy() string {
	switch {
	case r.isOfCertificates():
		return "keep certManager.enabled, or give those Certificates another issuer first " +
			"(docs/identities/secrets.md#turn-the-issuer-off)"
	case r.isOfOutdatedProxies():
		return "restart those proxies with Envoy 1.40 or later first, for injected pods after setting " +
			"`mesh.injection.proxyImage` in the chart that is installed"
	}
	return ""
}

// Impact is what a plan would take from its users.
type Impact struct {
	Removals []Removal
	// Token is the chart value force that accepts exactly these removals from the release as it is now. Unlike
	// force=true, a token that is left behind in reused values or in Git does not accept a later removal.
	Token string
}

// Assess compares a plan with the installed release. It lists pods only if the plan may remove something. upgrade is
// nil for a rollback or an uninstall.
func Assess(ctx context.Context, client rest.Interface, plan *Plan, upgrade *Upgrade) (*Impact, error) {
	c := cluster{client, plan.Namespace}
	installed, tokenInput, err := c.installed(ctx, plan.AgentNamespace)
	if err != nil {
		return nil, err
	}
	var removed []Removal
	for _, f := range features {
		for _, instance := range f.in(&installed) {
			if !slices.Contains(f.in(&plan.Target), instance) {
				removed = append(removed, Removal{feature: f, instance: instance})
			}
		}
	}
	if installed.Agent != nil && plan.Target.Agent != nil {
		nodes, err := c.abandonedNodes(ctx, plan.Target.Agent)
		if err != nil {
			return nil, err
		}
		if len(nodes) > 0 {
			tokenInput += strings.Join(slices.Sorted(maps.Keys(nodes)), " ")
			removed = append(removed, Removal{feature: feature{
				name: "the agent of " + text.Count(len(nodes), "node"), evident: true,
				values: "agent.nodeSelector, agent.affinity, agent.tolerations",
				usedBy: func(p *pod, _ string) bool { return nodes[p.Spec.NodeName] && p.usesAgent("") },
			}})
		}
	}
	for _, r := range removed {
		tokenInput += "\n" + r.feature.title(r.instance)
	}
	removed = append(removed, upgrade.outdated(ctx, &installed, &plan.Target)...)
	if slices.ContainsFunc(removed, func(r Removal) bool { return r.feature.usedBy != nil }) {
		uninstall := plan.Target.Server == nil && plan.Target.Agent == nil
		if err := c.pods(ctx, "", func(p *pod) { countUser(removed, p, uninstall) }); err != nil {
			return nil, err
		}
	}
	if i := slices.IndexFunc(removed, Removal.isOfCertificates); i >= 0 {
		removed[i].certificates, err = c.certificates(ctx)
		if err != nil {
			return nil, err
		}
	}
	removed = inUse(removed)
	if slices.ContainsFunc(removed, Removal.isOfOutdatedProxies) {
		tokenInput += "\n" + outdatedProxies.name
	}
	sum := sha256.Sum256([]byte(tokenInput))
	return &Impact{removed, fmt.Sprintf("remove-%x", sum[:4])}, nil
}

// countUser adds a pod to the removals that affect it. With onlyFirst, it adds the pod only to the first of them.
func countUser(all []Removal, p *pod, onlyFirst bool) {
	if p.isOwn() {
		return
	}
	for i := range all {
		if r := &all[i]; r.feature.usedBy != nil && r.feature.usedBy(p, r.instance) {
			r.pods.add(p)
			if onlyFirst {
				return
			}
		}
	}
}

// inUse drops the removals that are known to affect no pod and no Certificate.
func inUse(all []Removal) []Removal {
	return slices.DeleteFunc(all, func(r Removal) bool {
		return (r.feature.usedBy != nil || r.isOfCertificates()) && r.pods.Workloads+r.certificates.Workloads == 0
	})
}
