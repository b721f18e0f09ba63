package paging

import (
	"iter"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/enforcement"
	"github.com/chancery-project/chancery/internal/policy/coverage"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// covered is the protection of a workload's pods so far.
type covered struct {
	cluster, namespace       string
	last                     *policy.Pod // the ports and annotations that were evaluated last
	mutualTLS, authorization coverage.Extent
}

func notEnforced(n enforcement.Notice) bool { return n.Outcome == enforcement.NotEnforced }

// CoverWorkloads answers a query with want_coverage. It calls setOf for each pod whose policies may differ from those
// of the workload's previous pod, and noticesOf for every pod. Sending the pods instead would take the console about
// three times as long.
func CoverWorkloads(
	pods iter.Seq[policy.Workload], objects [][]byte, setOf func(policy.Workload) *policy.Set,
	noticesOf func(cluster, namespace, pod string) []enforcement.Notice,
) *chanceryv1.WorkloadSummary {
	sum, volatile := &chanceryv1.WorkloadSummary{Unenforced: map[uint64]uint64{}}, volatileIn(objects)
	seen := map[uint64]*covered{}
	for p := range pods {
		sum.Pods++
		workload := Fingerprint([]byte(WorkloadKey(workloads.NameOf(&p, volatile), &p, volatile)))
		pod := Fingerprint([]byte(p.Cluster + "/" + p.String()))
		if slices.ContainsFunc(noticesOf(p.Cluster, p.Namespace, p.Name), notEnforced) {
			sum.Unenforced[pod] = workload
		} else {
			sum.OtherPods = append(sum.OtherPods, pod)
		}
		before := seen[workload]
		if before != nil && before.cluster == p.Cluster && reflect.DeepEqual(before.last, p.Pod) {
			continue
		}
		c := &covered{p.Cluster, p.Namespace, p.Pod, coverage.None, coverage.None}
		if set := setOf(p); set != nil { // nil while its cluster's policies are not synced, which the export reports
			c.mutualTLS, c.authorization = coverage.MutualTLS(set), coverage.Authorization(set)
		}
		if before != nil {
			c.mutualTLS, c.authorization = c.mutualTLS.With(before.mutualTLS), c.authorization.With(before.authorization)
		}
		seen[workload] = c
	}
	groups := map[[3]string]*chanceryv1.WorkloadCoverage{}
	for workload, c := range seen {
		key := [3]string{c.namespace, string(c.mutualTLS), string(c.authorization)}
		if groups[key] == nil {
			groups[key] = &chanceryv1.WorkloadCoverage{Namespace: key[0], MutualTls: key[1], Authorization: key[2]}
			sum.Coverage = append(sum.Coverage, groups[key])
		}
		groups[key].Workloads = append(groups[key].Workloads, workload)
	}
	return sum
}
