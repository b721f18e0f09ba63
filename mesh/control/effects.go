package control

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file finds the valid objects that close traffic by mistake, or do not restrict what they say.

// exportAnnotation hides a Service from other namespaces in Istio.
const exportAnnotation = "networking.istio.io/exportTo"

// ineffective describes the objects with a harmful finding, except in namespaces whose proxies all get their
// configuration elsewhere.
func (c *Controller) ineffective() []string {
	var more []finding
	for _, v := range c.serving() {
		more = append(more, v.withoutPassthrough()...)
	}
	all := slices.DeleteFunc(c.findings(more...), func(f finding) bool {
		return !f.harmful || c.leftToIstio(f)
	})
	return collect.Map(all, func(f finding) string {
		return fmt.Sprintf("%s %s: %s; %s", f.Kind.Kind, f.Name, f.cause, f.effect)
	})
}

// leftToIstio reports whether a finding is about a namespace whose proxies all get their configuration elsewhere.
func (c *Controller) leftToIstio(f finding) bool {
	return !f.ambient && c.covered().withoutAgents[scope{f.Cluster, f.Namespace}]
}

// withoutPassthrough returns the findings about objects whose gaps matter only if unknown addresses are closed.
func (c *Controller) withoutPassthrough() (all []finding) {
	x := c.outside.Load()
	if x == nil || !x.mayClose("") {
		return nil
	}
	add := func(o *registry.Object, cause, effect string) {
		// The gap matters only if passthrough may be off for some of the clients that the object concerns.
		forAll := o.Namespace == c.settings.config.RootNamespace || o.Kind == registry.Services
		if forAll || x.mayClose(o.Namespace) {
			f := findingOf(o, cause, effect)
			f.harmful = true
			all = append(all, f)
		}
	}
	for _, o := range c.registry.Warned() {
		cause := strings.Join(collect.Map(o.Warnings, policy.Problem.String), "; ")
		limitsEgress := slices.ContainsFunc(o.Warnings, func(p policy.Problem) bool { return p.Field == "spec.egress" })
		if e, ok := o.Value.(*registry.Entry); ok && e.Incomplete {
			add(o, cause, "it opens less than it asks for")
		} else if o.Kind == registry.Sidecars && limitsEgress {
			add(o, cause, "its clients reach every Service and open host")
		}
	}
	for _, o := range c.registry.List(registry.Services) {
		if to := o.Annotations[exportAnnotation]; to != "" && !strings.Contains(to, "*") {
			add(o, "the annotation "+exportAnnotation+" is not enforced", "clients of all namespaces reach it")
		}
	}
	return all
}

// reportKumaHosts finds the rules that require TLS for the host of a Kuma ExternalService, to which no rule applies.
func (b *outsideBuilder) reportKumaHosts() {
	hosts := slices.Sorted(maps.Keys(b.kumaHosts))
	for _, d := range b.demands {
		host := d.Host
		if strings.HasPrefix(host, "*") {
			host = collect.Find(hosts, func(h string) bool { return mesh.MatchesHost(d.Host, h) })
		}
		if b.kumaHosts[host] {
			f := warningOf(d.Object, host+" is the host of a Kuma ExternalService, to which no rule applies",
				"proxies start TLS only as that object's networking.tls says")
			f.harmful = true
			b.found = append(b.found, f)
			b.rules[d.Key] = true
		}
	}
}

// withoutAgents returns the clusters and namespaces that have proxies, of which an agent configures none. The entry of
// the root namespace covers the proxies of its whole cluster.
func withoutAgents(clients []client, root string) map[scope]bool {
	none := map[scope]bool{}
	for _, w := range clients {
		for _, at := range []scope{{w.Cluster, w.Namespace}, {w.Cluster, root}} {
			if soFar, seen := none[at]; w.enforcer != dataplane.None && (soFar || !seen) {
				none[at] = !w.enforcer.HasAgent()
			}
		}
	}
	return none
}
