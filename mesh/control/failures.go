package control

import (
	"time"

	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/registry"
)

// failureSources are the parts whose failures leave the tables incomplete or stale.
type failureSources struct {
	clusters   []*registry.Cluster
	files      *fileSource     // nil without mesh.files
	injection  *webhook.Server // nil without mesh.injection
	publishers *Publishers
}

// list lists the sources that have not synced, or have failed for at least minAge.
func (s *failureSources) list(minAge time.Duration) (all []string) {
	for _, cluster := range s.clusters {
		all = append(all, cluster.Failures(minAge)...)
	}
	if s.files != nil {
		all = append(all, s.files.watcher.Failures(minAge)...)
	}
	if s.injection != nil {
		if err := s.injection.Failure(minAge); err != nil {
			all = append(all, err.Error())
		}
	}
	for _, p := range s.publishers.all() {
		if fault := p.fault.Load(); fault != nil {
			all = append(all, *fault)
		}
	}
	if s.files != nil {
		if duplicates := s.files.duplicates.Load(); duplicates != nil {
			all = append(all, *duplicates...)
		}
	}
	return all
}
