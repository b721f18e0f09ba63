package server

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/internal/server/events"
)

// openEvents creates a recorder for each cluster with API server access.
func (s *Server) openEvents() error {
	for i, c := range s.settings.Clusters {
		if c.Kubeconfig == "" && !c.InCluster {
			continue
		}
		policies := s.policies.Notices(c.Name)
		r, err := events.New(c.Kubeconfig, func() []events.Notice {
			return slices.Concat(policies(), s.mesh.Notices(c.Name), s.naming.Notices(c.Name))
		}, s.authority.Drives, s.logger.With("cluster", c.Name))
		if err != nil {
			return fmt.Errorf("clusters[%d]: %w", i, err)
		}
		s.events = append(s.events, r)
	}
	return nil
}
