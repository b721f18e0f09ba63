package mesh

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/mesh/registry"
)

// budgetUsage is the usage of the fullest namespace and Service, for readers other than publish.
type budgetUsage struct {
	listeners, namespaceBytes, onDemandBytes, serviceBytes atomic.Int64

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
	var most cost
	for namespace, b := range all {
		if changed[namespace] != nil {
			b.largest = 0
			for _, a := range b.services {
				b.largest = max(b.largest, a.cost.encoded)
			}
		}
		most.listeners, most.derived = max(most.listeners, b.total.listeners), max(most.derived, b.total.derived)
		most.encoded, most.onDemand = max(most.encoded, b.largest), max(most.onDemand, b.total.onDemand)
	}
	u.listeners.Store(int64(most.listeners))
	u.namespaceBytes.Store(int64(most.derived))
	u.onDemandBytes.Store(int64(most.onDemand))
	u.serviceBytes.Store(int64(most.encoded))
}

func (u *budgetUsage) declare(reg prometheus.Registerer) {
	capacity.Declare(reg, "mesh_namespace_ports", func() (int64, int64) {
		if !u.servesWholeMesh() {
			return 0, maxListeners
		}
		return u.listeners.Load(), maxListeners
	})
	capacity.Declare(reg, "mesh_namespace_bytes", func() (int64, int64) {
		if !u.servesWholeMesh() {
			return u.onDemandBytes.Load(), maxNamespaceBytes
		}
		return max(u.namespaceBytes.Load(), u.onDemandBytes.Load()), maxNamespaceBytes
	})
	capacity.Declare(reg, "mesh_service_bytes",
		func() (int64, int64) { return u.serviceBytes.Load(), maxServiceBytes })
}
