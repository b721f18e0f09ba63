package server

import (
	"github.com/chancery-project/chancery/internal/server/publishing"
	"github.com/chancery-project/chancery/trust"
)

// openPublishing creates the controller that publishes roots to Kubernetes.
func (s *Server) openPublishing() (err error) {
	s.publisher, err = s.settings.publishing.Open(publishing.Env{
		Bundle: func() (*trust.Bundle, error) { return s.authority.Document().Bundle(s.settings.domain) },
		Drives: s.authority.Drives, Logger: s.logger, Metrics: s.registry,
	})
	return err
}
