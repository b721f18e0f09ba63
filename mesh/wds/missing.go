package wds

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/notify"
)

// A view normally waits until every cluster has synced. After Config.WaitUntil it is served without the remote clusters
// that have not, so that one unreachable cluster does not stop all ztunnels.

// missingClusters names the clusters that had not synced when a view's table was last published. The list only shrinks,
// so its length tells whether it has changed.
type missingClusters struct {
	names   atomic.Pointer[[]string] // nil until the table is first published
	changed notify.Signal
}

// set must be called after the table is published. Otherwise a session could treat a cluster as synced while the table
// still lacks its workloads.
func (m *missingClusters) set(names []string) {
	if previous := m.names.Swap(&names); previous == nil || len(*previous) != len(names) {
		m.changed.Notify()
	}
}

func (m *missingClusters) get() (names []string, published bool) {
	if p := m.names.Load(); p != nil {
		return *p, true
	}
	return nil, false
}

// retainWorkloads edits the first response to a reconnecting client, so that it does not remove the workloads of
// missing clusters. Without them, the client would connect to their addresses in plaintext. They may be stale, so push
// closes the stream once one of those clusters has synced.
func (c *session) retainWorkloads(r *response, missing []string) {
	removals := len(r.RemovedResources)
	r.RemovedResources = slices.DeleteFunc(r.RemovedResources, func(name string) bool {
		cluster, _, isWorkload := strings.Cut(name, "//") // a workload's name starts with CLUSTER//
		return isWorkload && slices.Contains(missing, cluster)
	})
	if len(r.RemovedResources) < removals {
		c.missingAtRetain = len(missing)
	}
}
