package control

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// exportAnnotation hides a Service from other namespaces in Istio.
const exportAnnotation = "networking.istio.io/exportTo"

// gapsWithoutPassthrough returns the findings about objects whose gaps matter only if unknown addresses are closed. x
// is nil before the first pass.
func gapsWithoutPassthrough(c *clusterObjects, x *egressPlan) (all []finding) {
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
