package policyserver

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/policy/percluster"
)

// sources are all that the policies are read from. It reports which of them fail, and whose agents must wait for them.
type sources struct {
	files      *fileSource // nil without policy.files
	mesh       *meshSettings
	readers    []*clusterReader
	pods       *podSource
	namespaces []*namespaceWatch
	linkerd    *LinkerdProxies // nil unless Linkerd proxies are served
	keys       *keyCache

	intake    *Intake
	attachers *percluster.Attachers
	reports   *AgentReports
}

// failures lists the sources that have failed for at least minAge or have not synced, and the keys that are missing.
func (s *sources) failures(minAge time.Duration) []string {
	return append(s.policyFailures(minAge), s.keys.missing(s.intake)...)
}

// policyFailures returns the same as failures, except for the keys.
func (s *sources) policyFailures(minAge time.Duration) (all []string) {
	if s.files != nil {
		all = s.files.failures(minAge)
	}
	if s.mesh.watcher != nil {
		all = append(all, s.mesh.watcher.Failures(minAge)...)
	}
	for _, r := range s.readers {
		all = append(all, r.failures(minAge)...)
	}
	for _, w := range s.pods.watches {
		all = append(all, w.Failures(minAge)...)
	}
	for _, w := range s.namespaces {
		all = append(all, watchFailures(w.Watch, w.source, minAge)...)
	}
	if s.linkerd != nil {
		all = append(all, s.linkerd.failures(minAge)...)
	}
	all = append(all, s.unserved()...)
	closed := s.attachers.Closed()
	all = append(all, closed[:min(len(closed), maxNamed)]...)
	return append(all, s.reports.outdated()...)
}

// fileWarnings describes the objects in policy.files that are not enforced.
func (s *sources) fileWarnings() []string {
	if s.files == nil {
		return nil
	}
	return s.files.watcher.Warnings()
}

// lastingFailures returns the failures of sources that have outlasted their grace period. While no agent gets policies,
// there is no grace period.
func (s *sources) lastingFailures() []string {
	if s.unread() {
		return s.policyFailures(0)
	}
	return s.policyFailures(health.Grace("policy.failing"))
}

// serves reports whether the agents of a cluster get policies.
func (s *sources) serves(cluster string) bool {
	return s.attachers.Known(cluster) && s.pods.listed(cluster)
}

// unread reports whether no agent gets policies yet.
func (s *sources) unread() bool {
	return !s.serves("") && !slices.ContainsFunc(s.attachers.Clusters(), s.serves)
}

// unserved names the clusters whose agents get no policies, if those of others do.
func (s *sources) unserved() (all []string) {
	for _, name := range s.attachers.Clusters() {
		if !s.serves(name) && !s.unread() {
			all = append(all, "the agents of cluster "+name+" get no policies from this replica")
		}
	}
	return all
}
