package server

import (
	"slices"

	"github.com/chancery-project/chancery/internal/health"
)

// clusterProblems checks the pod watches, and where the objects of several clusters meet.
func (s *Server) clusterProblems() (all []*health.Result) {
	for _, k := range s.clusters {
		all = append(all, health.Retrying(k.Failures()...)...)
	}
	const subject = "policies of several clusters"
	conflicts, inherited := s.policies.Conflicts()
	kumaConflicts, kumaInherited := s.mesh.Conflicts()
	return slices.Concat(all,
		health.Bad("policy.conflict", subject, "disagree", append(conflicts, kumaConflicts...)...),
		health.Bad("policy.inherited", subject, "cross clusters", append(inherited, kumaInherited...)...),
		health.Bad("naming.conflict", "secure naming", "differs between clusters", s.naming.Conflicts()...))
}
