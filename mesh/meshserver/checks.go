package meshserver

import (
	"slices"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/server"
)

// checks finds the problems of the policies and of the service registry. Some findings combine both.
type checks struct {
	policies       *policyserver.Controller // nil if not configured
	mesh           *control.Controller      // nil if not configured
	clusters       []*clusters.Cluster
	linkerdProfile *ca.Profile // nil unless Linkerd proxies are served
}

// addTo places the checks among the CA's.
func (c checks) addTo(h *server.Hooks) {
	if c.policies != nil {
		h.AddChecks(server.AfterPublishing, c.policies.Health.Problems)
	}
	if c.mesh != nil {
		h.AddChecks(server.AfterNaming, c.mesh.Status.Problems)
	}
	h.AddChecks(server.AfterClusters, c.conflicts)
	if c.policies != nil && c.policies.Linkerd != nil {
		h.AddChecks(server.AfterSources, c.linkerdSettings)
	}
	h.AddChecks(server.AfterSources, c.ignored)
	if c.policies != nil {
		h.AddChecks(server.AfterBlankKeys, c.policyGaps)
	}
	if c.mesh != nil {
		h.AddChecks(server.AfterBlankKeys, c.meshGaps)
	}
	if c.mesh == nil || c.policies == nil {
		h.AddChecks(server.AfterBlankKeys, c.unconfigured)
	}
}

// conflicts checks where the objects of several clusters meet.
func (c checks) conflicts() []health.Finding {
	const subject = "policies of several clusters"
	var conflicts, inherited, kumaConflicts, kumaInherited []string
	if c.policies != nil {
		conflicts, inherited = c.policies.Clusters.Conflicts()
	}
	if c.mesh != nil {
		kumaConflicts, kumaInherited = c.mesh.Publishers.Conflicts()
	}
	return slices.Concat(health.Warn("policy.conflict", subject, "disagree", append(conflicts, kumaConflicts...)...),
		health.Warn("policy.inherited", subject, "cross clusters", append(inherited, kumaInherited...)...))
}

// linkerdSettings checks the settings of the Linkerd whose proxies are served.
func (c checks) linkerdSettings() []health.Finding {
	differences, unread := c.policies.Linkerd.Problems(c.linkerdProfile.DefaultTTL())
	return slices.Concat(health.Warn("linkerd.differs", "some settings", "override Linkerd's", differences...),
		health.Warn("linkerd.unread", "Linkerd's settings", "cannot be read", unread...))
}

// ignored reports the restrictions that are not implemented.
func (c checks) ignored() []health.Finding {
	var ignored, unread []string
	if c.policies != nil {
		ignored, unread = c.policies.Health.Ignored()
	}
	if c.mesh != nil {
		ignored = append(ignored, c.mesh.Findings.Ignored()...)
	}
	ignored = slices.Compact(slices.Sorted(slices.Values(ignored)))
	return slices.Concat(health.Warn("policy.ignored", "some restrictions", "have no effect", ignored...),
		health.List("", health.Unknown, "", "whether the clusters have restrictions that are not implemented",
			unread...))
}

// policyGaps reports the policies that some workloads' proxies do not enforce as written.
func (c checks) policyGaps() []health.Finding {
	open, closed := c.policies.Coverage.Gaps()
	return slices.Concat(health.Warn("policy.unenforced", "policies", "do not protect every pod", open...),
		health.Warn("policy.closes", "policies", "are stricter than written", closed...))
}

// meshGaps reports the outbound restrictions that are not enforced, and the proxies that use plaintext.
func (c checks) meshGaps() []health.Finding {
	outbound, plaintext := c.mesh.Coverage.Gaps()
	return slices.Concat(health.Warn("mesh.unenforced", "outbound restrictions", "have gaps", outbound...),
		health.Warn("mesh.plaintext", "proxies of different kinds", "cannot use mTLS", plaintext...))
}

// unconfigured reports the injected pods of a server that lacks a group which their proxies need.
func (c checks) unconfigured() []health.Finding {
	missing := "`mesh`"
	if c.mesh != nil {
		missing = "`policy`"
	}
	var pods dataplane.Group
	for _, cluster := range c.clusters {
		if cluster.Pods == nil {
			continue
		}
		for _, p := range cluster.Pods.All() {
			if p.Injected {
				pods = pods.Plus(dataplane.One(p.Namespace + "/" + p.Name))
			}
		}
	}
	if pods.Workloads == 0 {
		return nil
	}
	verb := "are "
	if pods.Workloads == 1 {
		verb = "is "
	}
	return health.Warn("proxy.unconfigured", "proxies", "get no configuration",
		"the server's config has no "+missing+", and there "+verb+enforcement.Count(dataplane.Injected, pods))
}
