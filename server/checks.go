package server

import (
	"slices"

	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// checks lists the functions that contribute findings to the status, before those of openSecretHealth. Findings of
// equal severity keep this order.
func (s *Server) checks() (all []health.Check) {
	state := s.state
	extensions := s.hooks.Checks
	add := func(checks ...health.Check) { all = append(all, checks...) }
	if s.signer != nil {
		add(s.signer.Problems)
	}
	if s.publisher != nil {
		add(s.publisher.Problems)
	}
	add(extensions[AfterPublishing]...)
	if s.naming != nil {
		add(s.naming.Problems)
	}
	add(extensions[AfterNaming]...)
	for _, k := range s.clusters {
		add(func() []health.Finding { return health.Retrying(k.Failures()...) })
	}
	add(extensions[AfterClusters]...)
	if s.naming != nil {
		add(func() []health.Finding {
			return health.Warn("naming.conflict", "secure naming", "differs between clusters", s.naming.Conflicts()...)
		})
	}
	add(s.downstream.Monitor.Problems, s.follower.Problems,
		func() []health.Finding { return podIDProblems(s.podIDs) },
		s.replicas.Problems, s.lag.problems,
		func() []health.Finding { return clockProblems(state) },
		s.distributor.Monitor.Problems,
		func() []health.Finding {
			return s.distributor.Monitor.ProgramProblems(s.rotation.Planner.Readers.RootsOverdue())
		},
		func() []health.Finding { return machineProblems(s.machines) },
		s.rotations.Problems, s.checker.Problems, s.checker.SVIDTypeProblems)
	add(s.restarts.checks...)
	add(extensions[AfterSources]...)
	add(func() []health.Finding {
		return health.Warn("config.blank", "some settings", "have no value", state.settings.blanks...)
	})
	add(extensions[AfterBlankKeys]...)
	add(func() []health.Finding { return fileProblems(state, s.clusters, s.machines, s.hooks.InvalidFiles) },
		s.checker.CredentialProblems, s.federation.Problems, s.bundleKeys.Problems,
		func() []health.Finding { return sharedNameProblems(state, s.names) },
		func() []health.Finding { return deniedNameProblems(s.names.Denied()) },
		s.jwt.Problems,
		func() []health.Finding { return theftProblems(state) },
		func() []health.Finding { return ambiguousIDProblems(state) },
		s.Reloader.problems, s.sharedConfig.problems)
	if state.mirror != nil {
		add(state.mirror.problems)
	}
	add(func() []health.Finding { return state.settings.Backups.problems(state.statusRecords.Others()) },
		health.TaskCheck(&s.tasks),
		func() []health.Finding { return chainProblems(state, s.distributor.Siblings().Set()) },
		func() []health.Finding { return unsupportedAgents(s.distributor.Agents()) })
	return all
}

// deniedNameProblems reports the first name that each pod is denied.
func deniedNameProblems(denied []dnsnames.DeniedName) []health.Finding {
	denied = slices.CompactFunc(denied, func(a, b dnsnames.DeniedName) bool {
		return a.Cluster == b.Cluster && a.Namespace == b.Namespace && a.Pod == b.Pod
	})
	cases := collect.Map(denied, func(d dnsnames.DeniedName) string { return d.Namespace + "/" + d.Pod + ": " + d.Detail })
	return health.Warn("dns-name.denied", "some pods", "do not get all their DNS names", cases...)
}
