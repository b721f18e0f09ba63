package control

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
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
	scopes  wds.Scopes
	own     *global.Source // of the cluster whose proxies get the destinations; nil unless that has opted in
	others  global.Group   // with own
	unsaved atomic.Bool    // of the whole
}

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
	c.restoreGlobal()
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
		namespace := c.registry.Get(namespaceKey(o))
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

// markGlobal marks the Services whose scope may have changed with their namespace, and all that other clusters export
// if a local object has taken or left one of their addresses.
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
	ctx, cancel := context.WithTimeout(context.Background(), min(firstExportsWait, time.Until(c.whole.waitUntil)))
	defer cancel()
	for _, s := range c.global.others {
		clock.Await(ctx, s.Current())
	}
}

// restoreGlobal loads the saved exports, before any source is updated.
func (c *Controller) restoreGlobal() {
	if len(c.global.group) == 0 || c.env.GlobalFile == "" {
		return
	}
	if err := c.global.group.Restore(c.env.GlobalFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.env.Logger.Warn("cannot load the saved endpoints of global Services; each cluster's are missing until it "+
			"answers", "file", c.env.GlobalFile, "reason", err.Error())
	}
}

// maintainGlobal keeps the file of exports current until ctx is canceled. It also derives the remote identities again
// when a migration adds or removes a trust domain.
func (c *Controller) maintainGlobal(ctx context.Context) error {
	tick := time.Tick(saveInterval)
	domains := c.env.Naming.Domains()
	for failing := false; ctx.Err() == nil; {
		clock.Await(ctx, tick)
		if now := c.env.Naming.Domains(); !slices.Equal(now, domains) {
			domains = now
			for _, s := range c.global.group {
				c.exportsChanged(s, slices.Collect(maps.Keys(s.All())))
			}
		}
		if unsaved := c.global.unsaved.Swap(false) || failing; !unsaved || c.env.GlobalFile == "" {
			continue
		}
		err := c.global.group.Save(c.env.GlobalFile)
		health.ReportTask(ctx, "cannot save the endpoints of global Services", err)
		if err != nil && !failing {
			c.env.Logger.Warn("cannot save the endpoints of global Services; retrying", "reason", err.Error())
		}
		failing = err != nil
	}
	return nil
}
