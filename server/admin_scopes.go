package server

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/idpath"
)

// parseScopes validates the keys `scopes` and `brokers`.
func (s *Settings) parseScopes() (err error) {
	for i, c := range s.Scopes {
		if s.KubernetesAdmins == nil && len(c.KubernetesUsers)+len(c.KubernetesGroups) > 0 {
			return fmt.Errorf("scopes[%d]: kubernetesUsers and kubernetesGroups need kubernetesAdmins", i)
		}
	}
	for i, id := range s.Brokers {
		if _, err := trust.ParseID(id); err != nil {
			return fmt.Errorf("brokers[%d]: %w", i, err)
		}
	}
	s.scopes, err = scope.Parse(s.Scopes, s.privilegedPaths())
	return err
}

// scopes returns the scopes as of the last reload.
func (s *core) scopes() *scope.Set { return s.current().scopes }

// serveScopes gives the enforcer of scopes the dry run of revocations, which is assembled after the guard.
func (s *Server) serveScopes(service adminapi.Service) {
	s.access.scopes.Plan = service.More[&adminv1.Operator_ServiceDesc].(adminv1.OperatorServer).PlanRevocation
}

// privilegedPaths returns the paths of the identities that no scope may include, each with the key that lists it. It
// ignores trust domains, because a migration can make any of them local.
func (s *Settings) privilegedPaths() map[string]string {
	paths := map[string]string{}
	add := func(key string, ids ...string) {
		for _, id := range ids {
			paths[document.IdentityPath(strings.TrimSpace(id))] = key
		}
	}
	add("admins", s.Admins...)
	add("viewers", s.Viewers...)
	for _, downstream := range s.Issuers {
		add("issuers", downstream.Identity)
	}
	for _, c := range s.Clusters {
		for _, agent := range c.NodeAgents {
			namespace, account, _ := strings.Cut(agent, "/")
			add("nodeAgents", "/ns/"+namespace+"/sa/"+account)
		}
	}
	return paths
}

// unmintablePaths returns the paths for which no SVID may be minted: the privileged ones, and those of the brokers.
// Brokers are not privileged, because a team may have one in its own scope.
func (s *core) unmintablePaths() map[string]string {
	paths := s.current().privilegedPaths()
	for _, id := range s.current().Brokers {
		paths[document.IdentityPath(id)] = "brokers"
	}
	return paths
}

// ambiguousIDProblems reports the stored IDs in which policies see a namespace or a service account, although the path
// does not begin with it. An ID is not reported if one scope has both its path and that owner, because then it is
// intended.
func (s *Server) ambiguousIDProblems() []health.Finding {
	var cases []string
	collect := func(kind string) func(name, path string) {
		return func(name, path string) {
			if !s.scopes().Accepts(path) {
				owner, _ := idpath.Ambiguous(path)
				cases = append(cases, fmt.Sprintf("%s of %s %s passes as %s", path, kind, name, owner))
			}
		}
	}
	now := time.Now()
	rows.Registrations.EachAmbiguous(s.rows, now, collect("registration"))
	rows.Machines.EachAmbiguous(s.rows, now, collect("machine"))
	rows.JoinTokens.EachAmbiguous(s.rows, now, collect("join token"))
	slices.Sort(cases)
	return health.Warn("identity.ambiguous", "some IDs", "have a second meaning in policies", cases...)
}
