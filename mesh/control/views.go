package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/meshsync"
)

// This file derives the destinations of each of several clusters from its own objects. No other cluster can then change
// them, use up their budgets, or delay them by being unreachable.

// openViews makes c the top-level Controller. If several clusters are watched, it creates a view for each: a Controller
// that sees only the objects of that cluster and of the files.
func (c *Controller) openViews() {
	c.top = c
	c.waitUntil = time.Now().Add(clusters.StartupWait)
	c.entries.changed = new(notify.Signal)
	all := c.settings.config.Clusters
	if len(all) == 1 {
		c.cluster = all[0].Name
		return
	}
	for _, one := range all {
		v := &Controller{env: c.env, settings: c.settings, top: c, cluster: one.Name, registry: c.registry.SeenFrom(one.Name)}
		v.watch = v.registry.Watch()
		v.derived.addresses = newAddressOwners(v.registry)
		v.entries.changed = c.entries.changed
		if c.settings.config.Kuma.On() {
			v.kumaWatch = c.registry.Watch()
		}
		c.views = append(c.views, v)
	}
}

// deriving returns all Controllers that derive a table: the views and c itself.
func (c *Controller) deriving() []*Controller { return append(slices.Clip(c.views), c) }

// serving returns the Controllers whose tables the watched clusters get: the views, or c itself if there are none.
func (c *Controller) serving() []*Controller {
	if len(c.views) > 0 {
		return c.views
	}
	return []*Controller{c}
}

// viewOf returns the view of a cluster, or c itself if the cluster has none.
func (c *Controller) viewOf(cluster string) *Controller {
	return cmp.Or(collect.Find(c.views, func(v *Controller) bool { return v.cluster == cluster }), c)
}

// published reports whether the first pass has completed. Every pass publishes the settings.
func (c *Controller) published() bool { return c.table.Has(mesh.SettingsKey) }

// ClusterResources returns the function for hub.Config.ClusterMesh, or nil unless several clusters are watched. That
// function selects the table for the agents of a cluster, or for a machine whose WorkloadEntry is in that cluster. A
// nil table makes the hub ask again later.
func (c *Controller) ClusterResources() func(cluster string, machine bool) *notify.Table[[]byte] {
	if c == nil || len(c.views) == 0 {
		return nil
	}
	return func(cluster string, machine bool) *notify.Table[[]byte] {
		// A machine's own config says which cluster it calls, and that need not be the one with its WorkloadEntry. So a
		// machine gets the top-level table, which has all clusters. It falls back to its entry's cluster only if some
		// cluster has still not synced when the wait is over.
		switch {
		case !machine || c.env.Isolated: // these get their own cluster's table
		case c.published():
			return &c.table.encoded
		case time.Now().Before(c.waitUntil) || c.registry.Synced():
			return nil
		}
		return &c.viewOf(cluster).table.encoded
	}
}

// entryInAnyView looks up a machine's WorkloadEntry, as hub.MachineEntries does. The top-level index answers once all
// clusters have synced. If some have not by waitUntil, an entry in any synced cluster is used. A missing entry then
// yields nil, for unknown, because it may be in another cluster.
func (c *Controller) entryInAnyView(machine, namespace, account string) (*meshsync.MachineEntry, <-chan struct{}) {
	entry, changed := c.entries.ofMachine(machine, namespace, account)
	if entry != nil || time.Now().Before(c.waitUntil) {
		return entry, changed
	}
	for _, v := range c.views {
		if entry, _ := v.entries.ofMachine(machine, namespace, account); entry != nil && entry.Cluster != "" {
			return entry, changed
		}
	}
	return nil, changed
}

// stopWaiting runs at waitUntil. It wakes the passes and the lookups of machines' entries, which no longer wait for
// every cluster.
func (c *Controller) stopWaiting() {
	c.NamingChanged()
	c.entries.changed.Notify()
}

// Conflicts describes Kuma's objects on which clusters disagree, and those that restrict another cluster's workloads. c
// may be nil.
func (c *Controller) Conflicts() (conflicts, inherited []string) {
	if c == nil {
		return nil, nil
	}
	for _, v := range c.views {
		if m := v.kuma.compiled.Load(); m != nil {
			conflicts = append(conflicts, m.Conflicts...)
			inherited = append(inherited, m.Inherited...)
		}
	}
	return conflicts, inherited
}
