package recovery

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// keepClusters gives d what other knows of the clusters that an admin has added: their keys, and which were replaced or
// forgotten. If other precedes d, an admin has allowed those that only other has forgotten.
func keepClusters(d, other *document.Document, precedes bool) (kept []string) {
	for _, name := range slices.Sorted(maps.Keys(d.Domains)) {
		state, theirs := d.Domains[name], other.Domains[name]
		if theirs == nil || !d.Allows(document.FleetFormat) ||
			!bytes.Equal(state.PublicBundleKey(), theirs.PublicBundleKey()) {
			continue
		}
		for _, o := range theirs.Downstream {
			x := state.DownstreamOf(o.Cluster, o.Account)
			if x == nil && o.Join.Joined() {
				state.Downstream = append(state.Downstream, document.DownstreamServer{Cluster: o.Cluster, Account: o.Account})
				x = &state.Downstream[len(state.Downstream)-1]
			}
			if x == nil || o.Join == nil || x.Join != nil && x.Join.Supersedes(o.Join) {
				continue
			}
			if x.Join == nil || o.Join.Supersedes(x.Join) {
				x.Join, x.Forgotten = o.Join, time.Time{}
				if x.Until.Before(o.Until) { // gates must wait for it
					x.Until = o.Until
				}
				kept = append(kept, "the latest `downstream add` of cluster "+o.Cluster)
			}
			if x.Forgotten.IsZero() && !o.Forgotten.IsZero() && !precedes {
				x.Forgotten, kept = o.Forgotten, append(kept, "the refusal of the forgotten cluster "+o.Cluster)
			}
		}
	}
	return kept
}

// expireClusterTokens invalidates the unused join tokens of clusters, which may have been used since the backup.
func expireClusterTokens(d *document.Document, now time.Time) {
	for _, state := range d.Domains {
		for i := range state.Downstream {
			if x := &state.Downstream[i]; x.Join.Admits(now) && !x.Join.Joined() {
				expired := *x.Join
				expired.Expires, x.Join = now, &expired
			}
		}
	}
}
