package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/limits"
)

// declareLimits declares the limits of the authority document. Other components declare their own.
func declareLimits(metrics *prometheus.Registry, current func() *document.Document) {
	declare := func(name string, limit int64, used func(*document.Document) int) {
		limits.DeclareCapacity(metrics, name, func() (int64, int64) { return int64(used(current())), limit })
	}
	// Two limits share this name: one on the live replicas, and one on all that the document lists.
	declare("replicas", store.MaxStatusRecords, func(d *document.Document) int { return len(d.Live()) })
	declare("replicas", document.MaxReplicas, func(d *document.Document) int { return len(d.Logs) })
	declare("federated_domains", document.MaxDomains, func(d *document.Document) int { return len(d.Federated) })
	declare("federated_bytes", document.MaxFederatedBytes, func(d *document.Document) (n int) {
		for _, f := range d.Federated {
			n += len(f.Bundle)
		}
		return n
	})
}
