package control

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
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

// fairShare returns up to limit items in their order. Namespaces take turns, so that none can hide another's items.
func fairShare[T any](all []T, limit int, namespace func(T) string) []T {
	turn := make([]int, len(all)) // each item's position among those of its namespace
	order := make([]int, len(all))
	seen := map[string]int{}
	for i, item := range all {
		turn[i] = seen[namespace(item)]
		order[i] = i
		seen[namespace(item)]++
	}
	slices.SortStableFunc(order, func(i, j int) int { return turn[i] - turn[j] })
	order = order[:min(len(order), limit)]
	slices.Sort(order)
	return collect.Map(order, func(i int) T { return all[i] })
}
