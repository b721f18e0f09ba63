package control

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/mesh/registry"
)

// startup is what decides how long a starting replica waits for clusters that have not synced.
type startup struct {
	waitUntil time.Time
	restored  atomic.Bool // Env.GoodFile was loaded
}

func (s *startup) waiting() bool { return time.Now().Before(s.waitUntil) }

// Publishers holds the tables that agents follow. If several clusters are watched, each has a table that is derived
// from only its own objects and those of the files. No other cluster can then change its destinations, use up their
// budgets, or delay them by being unreachable.
type Publishers struct {
	// meshWide sees all objects. With several clusters, it serves the agents that are in none of them.
	meshWide   *publisher
	perCluster []*publisher // empty unless several clusters are watched
	startup    *startup
	isolated   bool // policy.isolateClusters
}

func newPublishers(s *Settings, env Env, r *registry.Registry) *Publishers {
	ps := &Publishers{startup: &startup{waitUntil: time.Now().Add(clusters.StartupWait)}, isolated: env.Isolated}
	entriesChanged := new(notify.Signal)
	open := func(cluster string, visible *registry.Registry) *publisher {
		objects := &clusterObjects{settings: s, cluster: cluster, registry: visible, allClusters: r}
		return newPublisher(objects, env, ps.startup, entriesChanged)
	}
	watched := s.config.Clusters
	if len(watched) == 1 {
		ps.meshWide = open(watched[0].Name, r)
		return ps
	}
	ps.meshWide = open("", r)
	for _, one := range watched {
		ps.perCluster = append(ps.perCluster, open(one.Name, r.SeenFrom(one.Name)))
	}
	return ps
}

// all returns every publisher.
func (ps *Publishers) all() []*publisher { return append(slices.Clip(ps.perCluster), ps.meshWide) }

// serving returns the publishers whose tables the watched clusters get.
func (ps *Publishers) serving() []*publisher {
	if len(ps.perCluster) > 0 {
		return ps.perCluster
	}
	return []*publisher{ps.meshWide}
}

// of returns the publisher of a cluster, or the mesh-wide one if the cluster has none.
func (ps *Publishers) of(cluster string) *publisher {
	own := collect.Find(ps.perCluster, func(p *publisher) bool { return p.objects.cluster == cluster })
	return cmp.Or(own, ps.meshWide)
}

// Resources returns the mesh-wide table.
func (ps *Publishers) Resources() *notify.Table[[]byte] { return &ps.meshWide.table.encoded }

// ClusterResources returns the function for hub.Config.ClusterMesh, or nil unless several clusters are watched. That
// function selects the table for the agents of a cluster, or for a machine whose WorkloadEntry is in that cluster. A
// nil table makes the hub ask again later.
func (ps *Publishers) ClusterResources() func(cluster string, machine bool) *notify.Table[[]byte] {
	if len(ps.perCluster) == 0 {
		return nil
	}
	return func(cluster string, machine bool) *notify.Table[[]byte] {
		// A machine's own config says which cluster it calls, and that need not be the one with its WorkloadEntry. So a
		// machine gets the mesh-wide table, which has all clusters. It falls back to its entry's cluster only if some
		// cluster has still not synced when the wait is over.
		switch {
		case !machine || ps.isolated: // these get their own cluster's table
		case ps.meshWide.table.published():
			return ps.Resources()
		case ps.startup.waiting() || ps.meshWide.objects.registry.Synced():
			return nil
		}
		return &ps.of(cluster).table.encoded
	}
}

// MachineEntries returns where the workloads of machines get their labels.
func (ps *Publishers) MachineEntries() meshsync.MachineEntries {
	if len(ps.perCluster) == 0 {
		return ps.meshWide.entries.ofMachine
	}
	return ps.entryInAnyCluster
}

// entryInAnyCluster looks up a machine's WorkloadEntry, as meshsync.MachineEntries does. The mesh-wide index answers
// once all clusters have synced. If some have not when the wait is over, an entry in any synced cluster is used. A
// missing entry then yields nil, for unknown, because it may be in another cluster.
func (ps *Publishers) entryInAnyCluster(machine, namespace, account string) (*meshsync.MachineEntry, <-chan struct{}) {
	entry, changed := ps.meshWide.entries.ofMachine(machine, namespace, account)
	if entry != nil || ps.startup.waiting() {
		return entry, changed
	}
	for _, p := range ps.perCluster {
		if entry, _ := p.entries.ofMachine(machine, namespace, account); entry != nil && entry.Cluster != "" {
			return entry, changed
		}
	}
	return nil, changed
}

// NamingChanged has the destinations of some services derived again, because their identities have changed. Call it
// without services once naming has synced.
func (ps *Publishers) NamingChanged(services ...string) {
	names := collect.Map(services, nameOf)
	for _, p := range ps.all() {
		p.watch.Touch(names...)
	}
}

// stopWaiting runs when the wait for clusters is over. It wakes the passes and the lookups of machines' entries.
func (ps *Publishers) stopWaiting() {
	ps.NamingChanged()
	ps.meshWide.entries.changed.Notify()
}

// Conflicts describes Kuma's objects on which clusters disagree, and those that restrict another cluster's workloads.
func (ps *Publishers) Conflicts() (conflicts, inherited []string) {
	for _, p := range ps.perCluster {
		if m := p.kuma.compiled.Load(); m != nil {
			conflicts = append(conflicts, m.Conflicts...)
			inherited = append(inherited, m.Inherited...)
		}
	}
	return conflicts, inherited
}

// MigrationBreaks describes Kuma's permissions whose decisions a migration would change.
func (ps *Publishers) MigrationBreaks(to string) (all []string) {
	if !ps.meshWide.settings.config.Kuma.On() {
		return nil
	}
	for _, p := range ps.serving() {
		compiled := p.kuma.compiled.Load()
		if compiled == nil {
			return []string{"Kuma's permissions cannot be checked, because their sources have not synced"}
		}
		all = append(all, compiled.MigrationBreaks(to)...)
	}
	return all
}
