package control

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/registry"
)

// finding is a valid object that does not get what it asks for.
type finding struct {
	registry.Key
	source, cause, effect string
	// closed is set if traffic is refused. warning is set if the object is neither over a limit nor in conflict.
	closed, warning bool
	// harmful marks a warning about traffic that is closed by mistake, or less protected than the object says.
	harmful bool
	// ambient marks a finding that also concerns ztunnel.
	ambient bool
}

func findingOf(o *registry.Object, cause, effect string) finding {
	return finding{Key: o.Key, source: o.Source, cause: cause, effect: effect}
}

func warningOf(o *registry.Object, cause, effect string) finding {
	return finding{Key: o.Key, source: o.Source, cause: cause, effect: effect, warning: true}
}

func ruleFindings(problems []destinationrule.Problem) (all []finding) {
	for _, p := range problems {
		f := findingOf(p.Object, p.Cause, p.Effect)
		f.closed = p.Closed
		all = append(all, f)
	}
	return all
}

// destinationKind stands for the objects behind a destination that has no Service.
var destinationKind = &registry.Kind{Kind: "destination"}

// findings returns the current findings and further ones, sorted by object and without repetitions.
func (c *Controller) findings(more ...finding) (all []finding) {
	seen := map[finding]bool{}
	for _, v := range c.serving() {
		more = append(slices.Clip(more), v.ownFindings()...)
	}
	for _, f := range more {
		if !seen[f] {
			seen[f] = true
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(x, y finding) int {
		return cmp.Or(x.Name.Compare(y.Name), cmp.Compare(x.Kind.Kind, y.Kind.Kind), cmp.Compare(x.Cluster, y.Cluster),
			cmp.Compare(x.cause, y.cause))
	})
	return all
}

// ownFindings returns the findings of this Controller's passes, without those of its views.
func (c *Controller) ownFindings() (all []finding) {
	rules := c.derived.rules.Load()
	if rules == nil {
		return nil
	}
	all = ruleFindings(rules.Unmatched(func(service registry.Name) bool {
		return c.table.Has(service.String())
	}))
	for i := range all {
		all[i].warning = true
	}
	all = append(c.outsideFindings(all), ruleFindings(rules.Problems)...)
	for _, list := range c.derived.found.Range {
		all = append(all, list.([]finding)...)
	}
	for name, cause := range c.derived.unsent.Range {
		all = append(all, finding{
			Key:    registry.Key{Kind: destinationKind, Name: registry.Name{Name: name.(string)}},
			source: "derived", cause: cause.(string), effect: serviceClosed, closed: true,
		})
	}
	return all
}
