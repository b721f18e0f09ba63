package server

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/kube/events"
)

// openEvents creates a recorder for each cluster with API server access.
func (s *core) openEvents(src feeds) error {
	for i, c := range s.settings.Clusters {
		if c.Kubeconfig == "" && !c.InCluster {
			continue
		}
		policies := src.policies.Notices(c.Name)
		r, err := events.New(c.Kubeconfig, func() []events.Notice {
			return slices.Concat(policies(), src.mesh.Notices(c.Name), src.naming.Notices(c.Name))
		}, s.authority.IsLeader, s.logger.With("cluster", c.Name))
		if err != nil {
			return fmt.Errorf("clusters[%d]: %w", i, err)
		}
		s.add(r)
	}
	return nil
}
