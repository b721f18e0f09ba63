package control

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/global"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
)

// This file connects the clusters that have opted in. Each pass of such a cluster exports its global Services to its
// global.Source, and adds to them what the other sources have. A peer's source is filled by package peers instead, so
// the same checks apply under one CA and in a fleet.

// firstExportsWait is how long a starting replica withholds its destinations for another cluster's exports. Without
// them, it would take remote endpoints away from the agents that move to it.
const firstExportsWait = 3 * time.Second

// globalState is the state of mesh.global. It is zero without that group.
type globalState struct {
	group   global.Group
	scopes  wds.Scopes     // selects the global Services
	own     *global.Source // the source of this Controller's cluster; nil unless that has opted in
	others  global.Group   // the group without own; set only with own
	unsaved atomic.Bool    // the exports have changed since they were saved; only at the top level
}

// openGlobal creates a source for each cluster of mesh.global, gives each view its own, and restores the saved exports.
func (c *Controller) openGlobal() {
	group := global.NewGroup(c.settings.global, c.exportsChanged)
	var rules []wds.ScopeConfig
	if z := c.settings.config.Ztunnel; z != nil {
		rules = z.ServiceScopeConfigs
	}
	scopes, _, _ := wds.NewScopes(rules) // Parse has checked them
	c.global.group = group
	for _, v := range c.serving() {
		if own := group.Get(c.settings.globalNames[v.cluster]); own != nil {
			v.global.own = own
			v.global.scopes = scopes
			v.global.others = slices.DeleteFunc(slices.Clone(group), func(s *global.Source) bool { return s == own })
		}
	}
	if len(group) > 0 && c.env.GlobalFile != "" {
		group.Restore(global.File(c.env.GlobalFile, c.env.Logger))
	}
}

// Global returns the sources of the clusters that exchange global Services. c may be nil.
func (c *Controller) Global() global.Group {
	if c == nil {
		return nil
	}
	return c.global.group
}

// globalService returns the local Service of a name if it is global and its cluster has opted in, and otherwise nil.
func (c *Controller) globalService(name registry.Name) *registry.Object {
	if c.global.own == nil {
		return nil
	}
	for _, cluster := range []string{c.cluster, registry.Files} {
		o := c.registry.Get(registry.Key{Cluster: cluster, Kind: registry.Services, Name: name})
		if o == nil {
			continue
		}
		namespace := c.registry.Get(namespaceKey(o.Cluster, o.Namespace))
		if namespace == nil && cluster == registry.Files { // files need not declare it
			namespace = new(registry.Object)
		}
		if !c.global.scopes.Global(namespace, o) {
			return nil
		}
		return o
	}
	return nil
}

// nameOf parses NAMESPACE/NAME.
func nameOf(service string) (name registry.Name) {
	name.Namespace, name.Name, _ = strings.Cut(service, "/")
	return name
}

// exportsChanged makes the other clusters derive some Services again.
func (c *Controller) exportsChanged(from *global.Source, services []string) {
	c.global.unsaved.Store(true)
	for _, v := range c.serving() {
		if v.global.own == from {
			continue
		}
		isGlobal := func(n registry.Name) bool { return v.globalService(n) != nil }
		names := collect.Filter(collect.Map(services, nameOf), isGlobal)
		if len(names) > 0 {
			v.watch.Touch(names...)
		}
	}
}

// markGlobal adds further Services to the changes. A Service may have become global or local if its Namespace has
// changed. And if a local object has taken or left an address in another cluster's ranges, that affects all Services
// that this cluster exports.
func (c *Controller) markGlobal(changes registry.Changes) {
	if c.global.own == nil {
		return
	}
	c.markByNamespace(changes)
	addresses := slices.Collect(maps.Keys(changes.Addresses))
	for _, s := range c.global.others {
		if slices.ContainsFunc(addresses, s.Owns) {
			for service := range s.All() {
				changes.Services[nameOf(service)] = true
			}
		}
	}
}

// awaitExports waits until the other clusters' exports are current, for a limited time.
func (c *Controller) awaitExports() {
	ctx, cancel := context.WithTimeout(context.Background(), min(firstExportsWait, time.Until(c.top.waitUntil)))
	defer cancel()
	for _, s := range c.global.others {
		clock.Await(ctx, s.Current())
	}
}

// saveGlobal keeps the file of exports current until ctx is canceled.
func (c *Controller) saveGlobal(ctx context.Context) error {
	changed := func() bool { return c.global.unsaved.Swap(false) }
	file := global.File(c.env.GlobalFile, c.env.Logger)
	return file.Keep(ctx, task.Loop{Every: saveInterval, Delayed: true}, changed, c.global.group.Save)
}

// followDomains derives the remote identities again when a migration adds or removes a trust domain.
func (c *Controller) followDomains(ctx context.Context) error {
	domains := c.env.Naming.Domains()
	return task.Loop{Every: time.Second, Delayed: true}.Run(ctx, task.Do(func() {
		if current := c.env.Naming.Domains(); !slices.Equal(current, domains) {
			domains = current
			for _, s := range c.global.group {
				c.exportsChanged(s, slices.Collect(maps.Keys(s.All())))
			}
		}
	}))
}
