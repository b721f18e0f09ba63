package mesh

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/mesh/registry"
)

// budgetUsage is the usage of the fullest namespace and Service, for readers other than publish.
type budgetUsage struct{ listeners, namespaceBytes, serviceBytes atomic.Int64 }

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
		most.encoded = max(most.encoded, b.largest)
	}
	u.listeners.Store(int64(most.listeners))
	u.namespaceBytes.Store(int64(most.derived))
	u.serviceBytes.Store(int64(most.encoded))
}

func (u *budgetUsage) declare(reg prometheus.Registerer) {
	capacity.Declare(reg, "mesh_namespace_ports", func() (int64, int64) { return u.listeners.Load(), maxListeners })
	capacity.Declare(reg, "mesh_namespace_bytes",
		func() (int64, int64) { return u.namespaceBytes.Load(), maxNamespaceBytes })
	capacity.Declare(reg, "mesh_service_bytes",
		func() (int64, int64) { return u.serviceBytes.Load(), maxServiceBytes })
}
