package server

import (
	"slices"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// enforcementProblems returns the findings about restrictions that some workloads' proxies do not enforce as written.
func (s *Server) enforcementProblems() []health.Finding {
	open, closed := s.policies.Coverage.Gaps()
	outbound, plaintext := s.mesh.Coverage.Gaps()
	ignored, unread := s.policies.Health.Ignored()
	ignored = slices.Compact(slices.Sorted(slices.Values(append(ignored, s.mesh.Findings.Ignored()...))))
	return slices.Concat(s.linkerdProblems(),
		health.Warn("policy.ignored", "some restrictions", "have no effect", ignored...),
		health.List("", health.Unknown, "", "whether the clusters have restrictions that are not implemented",
			unread...),
		health.Warn("config.blank", "some settings", "have no value", s.settings.blanks...),
		health.Warn("policy.unenforced", "policies", "do not protect every pod", open...),
		health.Warn("policy.closes", "policies", "are stricter than written", closed...),
		health.Warn("mesh.unenforced", "outbound restrictions", "have gaps", outbound...),
		health.Warn("mesh.plaintext", "proxies of different kinds", "cannot use mTLS", plaintext...),
		health.Warn("proxy.unconfigured", "proxies", "get no configuration", s.unconfigured()...))
}

// unconfigured describes the injected pods, if the server lacks a group that their proxies need.
func (s *Server) unconfigured() []string {
	missing := "`mesh`"
	switch {
	case s.mesh != nil && s.policies != nil:
		return nil
	case s.mesh != nil:
		missing = "`policy`"
	}
	var pods dataplane.Group
	for _, c := range s.clusters {
		if c.Pods == nil {
			continue
		}
		for _, p := range c.Pods.All() {
			if p.Injected {
				pods = pods.Plus(dataplane.One(p.Namespace + "/" + p.Name))
			}
		}
	}
	if pods.Workloads == 0 {
		return nil
	}
	return []string{"the server's config has no " + missing + ", and there " +
		map[bool]string{true: "is ", false: "are "}[pods.Workloads == 1] + enforcement.Count(dataplane.Injected, pods)}
}

// linkerdProblems returns the findings about the settings of the Linkerd whose proxies are served.
func (s *Server) linkerdProblems() []health.Finding {
	profile := s.settings.linkerd.Profile
	if profile == nil {
		return nil
	}
	differences, unread := s.policies.Linkerd.Problems(profile.DefaultTTL())
	return slices.Concat(health.Warn("linkerd.differs", "some settings", "override Linkerd's", differences...),
		health.Warn("linkerd.unread", "Linkerd's settings", "cannot be read", unread...))
}

// clusterProblems checks the pod watches, and where the objects of several clusters meet.
func (s *Server) clusterProblems() (all []health.Finding) {
	for _, k := range s.clusters {
		all = append(all, health.Retrying(k.Failures()...)...)
	}
	const subject = "policies of several clusters"
	conflicts, inherited := s.policies.Clusters.Conflicts()
	kumaConflicts, kumaInherited := s.mesh.Publishers.Conflicts()
	return slices.Concat(all,
		health.Warn("policy.conflict", subject, "disagree", append(conflicts, kumaConflicts...)...),
		health.Warn("policy.inherited", subject, "cross clusters", append(inherited, kumaInherited...)...),
		health.Warn("naming.conflict", "secure naming", "differs between clusters", s.naming.Conflicts()...))
}
