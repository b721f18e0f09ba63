package policyserver

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/meshsync"
)

// ResourceVersions tracks the last resourceVersion applied for each cluster and Ref.GroupKind, by which agents
// recognize stale updates. Non-numeric versions are ignored. The zero value is ready for use. After the calls to
// AddCluster, its methods are safe for concurrent use.
type ResourceVersions struct {
	failing map[string]func() []string // by cluster: kinds whose watch is failing
	names   []string                   // in the order of the config

	mu sync.RWMutex                 // guards the rest; makes a change and its version visible together
	of map[string]map[string]uint64 // by cluster, then by kind

	last lastVersions
}

// lastVersions lets subscribers share one slice while it is unchanged.
type lastVersions struct {
	mu  sync.Mutex // guards all
	all []meshsync.ResourceVersion
}

// AddCluster adds a cluster. failing returns the kinds whose watch is failing.
func (b *ResourceVersions) AddCluster(cluster string, failing func() []string) {
	if len(b.names) == meshsync.MaxResourceVersions/meshsync.PolicyKinds {
		return // further clusters' policies apply, but agents do not compare their versions
	}
	b.failing = collect.Put(b.failing, cluster, failing)
	b.names = append(b.names, cluster)
}

// Advance applies a change in a cluster and records its version, atomically. listed marks a full list.
func (b *ResourceVersions) Advance(cluster, kind, version string, listed bool, apply func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	apply()
	b.record(cluster, kind, version, listed)
}

// record stores a version. Only a full list may lower it, as after restoring an API server. The caller holds mu.
func (b *ResourceVersions) record(cluster, kind, version string, listed bool) {
	n, err := strconv.ParseUint(version, 10, 64)
	switch numeric := err == nil && n != 0; {
	case !numeric && listed: // the old version no longer applies
		delete(b.of[cluster], kind)
	case numeric && (listed || n > b.of[cluster][kind]):
		b.of = collect.Put(b.of, cluster, collect.Put(b.of[cluster], kind, n))
	}
}

// At calls read while changes are blocked, and returns the sorted versions at that point. The result is read-only.
func (b *ResourceVersions) At(read func()) []meshsync.ResourceVersion {
	b.mu.RLock()
	defer b.mu.RUnlock()
	read()
	var all []meshsync.ResourceVersion
	for _, name := range b.names {
		if len(b.of[name]) == 0 {
			continue
		}
		failing := b.failing[name]()
		for kind, n := range b.of[name] {
			all = append(all, meshsync.ResourceVersion{
				Cluster: name, Kind: kind, Revision: n, Failing: slices.Contains(failing, kind),
			})
		}
	}
	slices.SortFunc(all, func(x, y meshsync.ResourceVersion) int {
		return cmp.Or(cmp.Compare(x.Cluster, y.Cluster), cmp.Compare(x.Kind, y.Kind))
	})
	return b.last.shared(withinLimit(all))
}

// withinLimit drops the versions beyond the number that agents accept. It never drops those of Istio's kinds, which
// always fit. Their names have no API group, and so no dot.
func withinLimit(all []meshsync.ResourceVersion) []meshsync.ResourceVersion {
	for i := len(all) - 1; len(all) > meshsync.MaxResourceVersions && i >= 0; i-- {
		if strings.Contains(all[i].Kind, ".") {
			all = slices.Delete(all, i, i+1)
		}
	}
	return all
}

// shared returns the previous slice if it equals all, and otherwise remembers and returns all.
func (l *lastVersions) shared(all []meshsync.ResourceVersion) []meshsync.ResourceVersion {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.all, all) {
		l.all = all
	}
	return l.all
}
