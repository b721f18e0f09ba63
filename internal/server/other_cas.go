package server

import (
	"slices"

	"github.com/chancery-project/chancery/internal/server/distribution"
)

// otherCANotes says what a rotation of the root needs from siblings and federated peers.
func (s *Server) otherCANotes(compromised bool) []string {
	return slices.Concat(distribution.SiblingsOf(s.distributor).RotationNotes(), s.federation.RotationNotes(compromised))
}
