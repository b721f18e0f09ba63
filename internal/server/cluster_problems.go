package server

import (
	"slices"

	"github.com/chancery-project/chancery/internal/health"
	"github.com/chancery-project/chancery/internal/policies"
	"github.com/chancery-project/chancery/internal/trust/naming"
)

// clusterProblems checks the pod watches, and where the objects of several clusters meet.
func (s *Server) clusterProblems() (all []*health.Result) {
	for _, k := range s.clusters {
		all = append(all, health.Retrying(k.Failures()...)...)
	}
	const subject = "policies of several clusters"
	conflicts, inherited := policies.Conflicts(s.policies)
	kumaConflicts, kumaInherited := s.mesh.Conflicts()
	return slices.Concat(all,
		health.Bad("policy.conflict", subject, "disagree", append(conflicts, kumaConflicts...)...),
		health.Bad("policy.inherited", subject, "cross clusters", append(inherited, kumaInherited...)...),
		health.Bad("naming.conflict", "secure naming", "differs between clusters", naming.Conflicts(s.naming)...))
}
