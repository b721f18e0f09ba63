package control

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sync/hub"
)

// This file derives the destinations of each of several clusters from its own objects. No other cluster can then change
// them, use up their budgets, or delay them by being unreachable.

func (c *Controller) openViews() {
	c.whole = c
	c.waitUntil = time.Now().Add(clusters.StartupWait)
	c.entries.changed = new(notify.Signal)
	all := c.settings.config.Clusters
	if len(all) == 1 {
		c.cluster = all[0].Name
		return
	}
	for _, one := range all {
		v := &Controller{env: c.env, settings: c.settings, whole: c, cluster: one.Name, registry: c.registry.View(one.Name)}
		v.watch = v.registry.Watch()
		v.derived.addresses = newAddressOwners(v.registry)
		v.entries.changed = c.entries.changed
		if c.settings.config.Kuma.On() {
			v.kumaWatch = c.registry.Watch()
		}
		c.views = append(c.views, v)
	}
}

// deriving returns the Controller and its views.
func (c *Controller) deriving() []*Controller { return append(slices.Clip(c.views), c) }

// serving returns those of deriving that serve the watched clusters.
func (c *Controller) serving() []*Controller {
	if len(c.views) > 0 {
		return c.views
	}
	return []*Controller{c}
}

// viewOf returns what serves a cluster's proxies.
func (c *Controller) viewOf(cluster string) *Controller {
	return cmp.Or(collect.Find(c.views, func(v *Controller) bool { return v.cluster == cluster }), c)
}

func (c *Controller) published() bool { return c.table.Has(mesh.SettingsKey) }

// ClusterResources is hub.Config.ClusterMesh. It is nil unless there are several clusters.
func (c *Controller) ClusterResources() func(cluster string, machine bool) *notify.Table[[]byte] {
	if c == nil || len(c.views) == 0 {
		return nil
	}
	return func(cluster string, machine bool) *notify.Table[[]byte] {
		// A machine's own config says which cluster it calls, and that need not be the one with its WorkloadEntry.
		switch {
		case !machine || c.env.Isolated:
		case c.published():
			return &c.table.encoded
		case time.Now().Before(c.waitUntil) || c.registry.Synced():
			return nil
		}
		return &c.viewOf(cluster).table.encoded
	}
}

// entryInAnyView implements hub.MachineEntries. Until all clusters have synced, a missing entry is unknown.
func (c *Controller) entryInAnyView(machine, namespace, account string) (*hub.MachineEntry, <-chan struct{}) {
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

// stopWaiting wakes what waits for waitUntil.
func (c *Controller) stopWaiting() {
	c.NamingChanged()
	c.entries.changed.Notify()
}

// Conflicts is like policyserver.Controller.Conflicts for Kuma's objects. c may be nil.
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
