package policyserver

import (
	"slices"

	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/percluster"
)

// objectStatuses computes the statuses of the objects, with the proxies that enforce them.
type objectStatuses struct {
	attachers *percluster.Attachers
	intake    *Intake
	pods      *podSource
	coverage  *Coverage
	reports   *AgentReports
}

// all returns the statuses of the kept objects, followed by those of refused ones.
func (o *objectStatuses) all() []coveredStatus {
	return o.coverage.cover(append(o.attachers.Statuses(o.pods.known()), o.intake.refusedStatuses()...))
}

// keptIn returns the statuses of one cluster's kept objects.
func (o *objectStatuses) keptIn(cluster string) []policy.Status {
	return o.attachers.StatusesOf(cluster, o.pods.known())
}

// rollouts returns a function that gives the Rollout of each object of a source. It counts only the agents of the
// clusters that own the source, and caches its results.
func (o *objectStatuses) rollouts(reports []meshsync.PolicyReport) func(source string) map[policy.Ref]*Rollout {
	required := o.intake.required()
	bySource := map[string]map[policy.Ref]*Rollout{}
	return func(source string) map[policy.Ref]*Rollout {
		source = intakeSource(source)
		if bySource[source] == nil {
			bySource[source] = rolloutOf(slices.DeleteFunc(slices.Clone(reports), func(r meshsync.PolicyReport) bool {
				return !o.attachers.Owns(r.Workload.Cluster, source)
			}), required)
		}
		return bySource[source]
	}
}
