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
	Listing[status.Cluster]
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

func loadClusters(_ context.Context, visit *Visit, query url.Values) (any, error) {
	for _, r := range visit.Replicas {
		if err := r.ClustersErr; err != nil {
			visit.AddGap("Replica " + r.Name() + " did not report its clusters: " + visit.explain(err).Error())
		}
	}
	v := &clusters{Search: query.Get("q"), own: map[string]bool{}}
	for _, c := range visit.State().Certs {
		v.own[c.ID] = v.own[c.ID] || c.Kind == health.KindRoot
	}
	rows := collect.Filter(visit.Clusters(), func(c status.Cluster) bool {
		roots := strings.Join(c.Roots, " ")
		details := strings.Join(c.Details(), " ")
		return visit.Search.Matches(c.Name, c.State, c.Version, c.Phase, roots, details)
	})
	v.Listing = Paginate(rows, "clusters", query)
	return v, nil
}

// ClusterCounts returns how many downstream clusters are in each state.
func (v *Visit) ClusterCounts() string { return status.CountClusters(v.Clusters()) }

// Clusters returns the downstream clusters, those with problems first.
func (v *Visit) Clusters() []status.Cluster { return v.Installation().Clusters }
