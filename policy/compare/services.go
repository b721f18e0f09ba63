package compare

import (
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// services returns the Services of a waypoint that are compared separately, or "" alone if the same policies apply to
// all of a workload's traffic.
func (p *Pair) services() []string {
	sets := []*policy.Set{p.Old.Set(), p.New.Set()}
	all := slices.Concat(sets[0].Services(), sets[1].Services())
	if len(all) == 0 {
		return []string{""}
	}
	for _, set := range sets {
		w := &set.Workload
		if !w.IsWaypoint() {
			continue
		}
		for _, r := range w.EffectiveGateway().Services {
			all = append(all, r.Service(w.Namespace))
		}
		if other := w.Namespace + "/chancery-probe"; w.Serves(other) { // it stands for the unknown ones
			all = append(all, other)
		}
	}
	return collect.Distinct(all)
}
