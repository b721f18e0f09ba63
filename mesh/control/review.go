package control

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file tells authors what a server would make of their entries and rules, by the server's own derivation.

// Remark says what becomes of a valid object.
type Remark struct {
	registry.Key
	Source, Message string
	// Harmful is set if traffic is refused, or if `chancery status` would report the object as ineffective. Note is set
	// if the object needs no correction.
	Harmful, Note bool
}

// Review returns the remarks on the ServiceEntries, Sidecars and DestinationRules among some objects of one cluster.
// closedBy names what turns passthrough off for the whole mesh besides the config and these objects, or is "".
func Review(config Config, closedBy string, objects []*registry.Object) []Remark {
	r := registry.New([]string{registry.Files}, destinationrule.Kind, registry.Sidecars)
	objects = slices.Clone(objects)
	for i, o := range objects {
		objects[i] = new(*o)
		objects[i].Cluster = registry.Files
	}
	r.ReplaceFiles(objects)
	s := withDefaults(&config)
	return review(s, s.closedBy(closedBy), r, r.List)
}

// review derives the entries and rules that list returns, and returns the findings and notes about them.
func review(
	s *Settings, closedBy string, r *registry.Registry, list func(*registry.Kind) []*registry.Object,
) (all []Remark) {
	rules := s.indexRules(list(destinationrule.Kind))
	objects := &clusterObjects{settings: s, registry: r, allClusters: r}
	x := planEgress(objects, egressInput{list: list, rules: rules, closedBy: closedBy}, update{})
	for i, f := range slices.Concat(x.notes, x.found, ruleFindings(rules.Problems)) {
		all = append(all, Remark{f.Key, f.source, f.cause + "; " + f.effect, f.closed || f.harmful, i < len(x.notes)})
	}
	return all
}

// admissionWarnings returns the warnings for a valid entry, Sidecar or rule that is about to be stored in a cluster,
// including those that it causes for the other objects of its namespace. See Settings.closedBy for closedBy.
func admissionWarnings(c *clusterObjects, closedBy string, o *registry.Object) (warnings []policy.Problem) {
	reviewed := []*registry.Kind{registry.ServiceEntries, registry.Sidecars, destinationrule.Kind}
	if !slices.Contains(reviewed, o.Kind) {
		return nil
	}
	r := c.registry
	others := func(kind *registry.Kind) []*registry.Object {
		return slices.DeleteFunc(r.List(kind), func(x *registry.Object) bool {
			return x.Key == o.Key || (x.Namespace != o.Namespace && x.Namespace != c.settings.config.RootNamespace)
		})
	}
	withObject := func(kind *registry.Kind) []*registry.Object {
		if kind == o.Kind {
			return append(others(kind), o)
		}
		return others(kind)
	}
	// Only the remarks that the new object causes are warnings.
	known := collect.Set(review(c.settings, closedBy, r, others), func(remark Remark) Remark { return remark })
	for _, remark := range review(c.settings, closedBy, r, withObject) {
		p := policy.Problem{Message: remark.Message}
		if remark.Key != o.Key {
			p.Field = remark.Kind.Kind + " " + remark.Name.String()
		}
		if !known[remark] && !remark.Note {
			warnings = append(warnings, p)
		}
	}
	return warnings
}
