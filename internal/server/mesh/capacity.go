package mesh

import (
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/mesh/registry"
)

// budgetUsage is the usage of each namespace, for readers other than publish.
type budgetUsage struct {
	mu     sync.Mutex      // guards spaces
	spaces map[string]cost // encoded is that of the largest Service

	wholeMesh atomic.Pointer[func() bool] // see CountWholeMesh
}

// CountWholeMesh sets the function that reports whether a connected agent needs the whole mesh. Only then do the limits
// for its proxies count as used. c may be nil.
func (c *Controller) CountWholeMesh(needed func() bool) {
	if c == nil {
		return
	}
	for _, v := range c.deriving() {
		v.derived.usage.wholeMesh.Store(&needed)
	}
}

func (u *budgetUsage) servesWholeMesh() bool {
	needed := u.wholeMesh.Load()
	return needed != nil && (*needed)()
}

// measure updates the usage after the given Services have changed.
func (u *budgetUsage) measure(all map[string]*budget, changed map[string][]registry.Name) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.spaces == nil {
		u.spaces = map[string]cost{}
	}
	for namespace := range changed {
		b := all[namespace]
		if b == nil {
			delete(u.spaces, namespace)
			continue
		}
		used := b.total
		for _, a := range b.services {
			used.encoded = max(used.encoded, a.cost.encoded)
		}
		u.spaces[namespace] = used
	}
}

// fullest returns the highest usage of each kind.
func (u *budgetUsage) fullest() (most cost) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, c := range u.spaces {
		most.listeners, most.derived = max(most.listeners, c.listeners), max(most.derived, c.derived)
		most.encoded, most.onDemand = max(most.encoded, c.encoded), max(most.onDemand, c.onDemand)
	}
	return most
}

func (u *budgetUsage) declare(reg prometheus.Registerer) {
	capacity.Declare(reg, "mesh_namespace_ports", func() (int64, int64) {
		if !u.servesWholeMesh() {
			return 0, maxListeners
		}
		return int64(u.fullest().listeners), maxListeners
	})
	capacity.Declare(reg, "mesh_namespace_bytes", func() (int64, int64) {
		most := u.fullest()
		if !u.servesWholeMesh() {
			return int64(most.onDemand), maxNamespaceBytes
		}
		return int64(max(most.derived, most.onDemand)), maxNamespaceBytes
	})
	capacity.Declare(reg, "mesh_service_bytes",
		func() (int64, int64) { return int64(u.fullest().encoded), maxServiceBytes })
}
