package hub

import (
	"maps"
	"regexp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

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

// NearLimits returns one entry for each limit that connected agents report being near. An entry counts those agents and
// names the fullest one. The limits that most agents report come first, and ties are sorted by name.
func (h *Hub) NearLimits() (all []*chanceryv1.Capacity) {
	share := func(c *chanceryv1.Capacity) float64 { return float64(c.GetUsed()) / float64(max(c.GetLimit(), 1)) }
	fullest := map[string]*chanceryv1.Capacity{}
	h.mu.Lock()
	for s := range h.streams {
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
	h.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(fullest)) {
		all = append(all, fullest[name])
	}
	// The names are self-reported, so one agent must not crowd out those that many report.
	slices.SortStableFunc(all, func(a, b *chanceryv1.Capacity) int { return int(b.GetAgents()) - int(a.GetAgents()) })
	return all[:min(len(all), maxNearLimits)]
}

// declareLimits exports the use and the size of the hub's own limits as metrics.
func (h *Hub) declareLimits(r prometheus.Registerer) {
	declare := func(name string, limit int, used func() int) {
		limits.DeclareCapacity(r, name, func() (int64, int64) {
			h.mu.Lock()
			defer h.mu.Unlock()
			return int64(used()), int64(limit)
		})
	}
	declare("agents", maxAgents, func() int { return len(h.streams) })
	declare("reported_svids", maxReported, func() int { return h.kept })
	limits.DeclareCapacity(r, "naming_subscriptions", func() (used, limit int64) {
		h.naming.mu.Lock()
		defer h.naming.mu.Unlock()
		return int64(h.naming.subscriptions.Used), maxSubscriptions
	})
	h.config.Ledger.DeclareLimits(r)
}
