package server

import (
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// otherCANotes says what a rotation of the root needs from siblings, and from the federated peers of this CA and
// of its clusters.
func (s *Server) otherCANotes(compromised bool) []string {
	return slices.Concat(s.distributor.Siblings().RotationNotes(), s.federation.RotationNotes(compromised),
		s.downstream.Monitor.RotationNotes(compromised))
}

// hasExternalRoot reports whether the active root belongs to another CA.
func (s *Server) hasExternalRoot() bool {
	root, err := s.authority.Document().Active(s.settings.domain, document.KindRoot)
	return err == nil && !root.HasKey()
}
