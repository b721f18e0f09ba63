package console

import (
	"context"
	"net/url"
	"strings"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// clusters is the data of the page that lists a parent CA's downstream clusters.
type clusters struct {
	listing[status.Cluster]
	Search string
	// own is true for the IDs of this CA's roots.
	own map[string]bool
}

// HasUnknownRoot reports whether a root that a cluster has reported is not one of this CA's roots.
func (c *clusters) HasUnknownRoot(root string) bool { return !c.own[root] }

// Style returns the class of a state's badge.
func (c *clusters) Style(state string) string {
	return map[string]string{
		status.ClusterCritical: "critical", status.ClusterSilent: "warning",
		status.ClusterWarning: "warning", status.ClusterBehind: "waiting", status.ClusterHealthy: "ok",
	}[state]
}

func loadClusters(_ context.Context, f *fleet, query url.Values) (any, error) {
	f.judge()
	for _, r := range f.Replicas {
		if err := r.answer.ClustersErr; err != nil {
			f.addGap("Replica " + r.Name + " did not report its clusters: " + f.explain(err).Error())
		}
	}
	v := &clusters{Search: query.Get("q"), own: map[string]bool{}}
	for _, c := range f.State().Certs {
		v.own[c.ID] = v.own[c.ID] || c.Kind == health.KindRoot
	}
	rows := collect.Filter(f.Clusters, func(c status.Cluster) bool {
		roots := strings.Join(c.Roots, " ")
		details := strings.Join(c.Details(), " ")
		return f.search.Matches(c.Name, c.State, c.Version, c.Phase, roots, details)
	})
	v.listing = paginate(rows, "clusters", query)
	return v, nil
}

// ClusterCounts returns how many downstream clusters are in each state.
func (f *fleet) ClusterCounts() string { return status.CountClusters(f.Clusters) }
