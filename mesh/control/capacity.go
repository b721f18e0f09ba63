package control

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh/registry"
)

// budgetUsage is the usage of each namespace, for readers other than publish.
type budgetUsage struct {
	namespace, largestService quota.Quota[string]
}

// measure updates the usage after the given Services have changed.
func (u *budgetUsage) measure(all map[string]*budget, changed map[string][]registry.Name) {
	for namespace := range changed {
		total := 0
		largest := 0
		if b := all[namespace]; b != nil {
			total = b.derived
			for _, a := range b.services {
				largest = max(largest, a.cost.encoded)
			}
		}
		u.namespace.Set(namespace, quota.Cost{Bytes: total})
		u.largestService.Set(namespace, quota.Cost{Bytes: largest})
	}
}

func (u *budgetUsage) declare(reg prometheus.Registerer) {
	limits.DeclareCapacity(reg, "mesh_namespace_bytes",
		func() (int64, int64) { return int64(u.namespace.Fullest().Bytes), maxNamespaceBytes })
	limits.DeclareCapacity(reg, "mesh_service_bytes",
		func() (int64, int64) { return int64(u.largestService.Fullest().Bytes), maxServiceBytes })
}
