package hub

import (
	"maps"
	"regexp"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/limits"
)

// maxNearLimits bounds how many nearly reached limits are kept from one agent's report, and how many NearLimits returns
// for all agents together.
const maxNearLimits = 20

// limitName matches the name of a limit, such as "reported_svids".
var limitName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,63}$`)

// validLimits copies those limits of an agent's report that have a valid name and are really nearly reached.
func validLimits(reported []*chanceryv1.Capacity) (all []*chanceryv1.Capacity) {
	for _, c := range reported[:min(len(reported), maxNearLimits)] {
		u := limits.Usage{Used: c.GetUsed(), Limit: c.GetLimit()}
		if u.Near() && limitName.MatchString(c.GetName()) {
			all = append(all, &chanceryv1.Capacity{Name: c.GetName(), Used: u.Used, Limit: u.Limit})
		}
	}
	return all
}

// nearLimits is Hub.NearLimits. The caller holds the hub's lock.
func nearLimits(streams streamSet) (all []*chanceryv1.Capacity) {
	share := func(c *chanceryv1.Capacity) float64 { return float64(c.GetUsed()) / float64(max(c.GetLimit(), 1)) }
	fullest := map[string]*chanceryv1.Capacity{}
	for s := range streams {
		for _, c := range s.nearLimits {
			f := fullest[c.GetName()]
			if f == nil {
				f = &chanceryv1.Capacity{Name: c.GetName()}
				fullest[c.GetName()] = f
			}
			f.Agents++
			if share(c) > share(f) {
				f.Used = c.GetUsed()
				f.Limit = c.GetLimit()
				f.Agent = s.id + " at " + s.remote
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(fullest)) {
		all = append(all, fullest[name])
	}
	// The names are self-reported, so one agent must not crowd out those that many report.
	slices.SortStableFunc(all, func(a, b *chanceryv1.Capacity) int { return int(b.GetAgents()) - int(a.GetAgents()) })
	return all[:min(len(all), maxNearLimits)]
}
