package paging

import (
	"iter"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/enforcement"
	"github.com/chancery-project/chancery/internal/policy/coverage"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// CoverWorkloads answers a query with want_coverage. It calls setOf for one pod of each workload, and noticesOf for
// every pod. Sending the pods instead would take the console about three times as long.
func CoverWorkloads(
	pods iter.Seq[policy.Workload], objects [][]byte, setOf func(policy.Workload) *policy.Set,
	noticesOf func(cluster, namespace, pod string) []enforcement.Notice,
) *chanceryv1.WorkloadSummary {
	sum, volatile := &chanceryv1.WorkloadSummary{Unenforced: map[uint64]uint64{}}, volatileIn(objects)
	groups, seen := map[[3]string]*chanceryv1.WorkloadCoverage{}, map[uint64]bool{}
	for p := range pods {
		sum.Pods++
		workload := Fingerprint([]byte(WorkloadKey(workloads.NameOf(&p, volatile), &p, volatile)))
		for _, n := range noticesOf(p.Cluster, p.Namespace, p.Name) {
			if n.Outcome == enforcement.NotEnforced {
				sum.Unenforced[Fingerprint([]byte(p.String()))] = workload
			}
		}
		if seen[workload] {
			continue
		}
		seen[workload] = true
		key := [3]string{p.Namespace, string(coverage.None), string(coverage.None)}
		if set := setOf(p); set != nil { // nil while its cluster's policies are not synced, which the export reports
			key[1], key[2] = string(coverage.MutualTLS(set)), string(coverage.Authorization(set))
		}
		if groups[key] == nil {
			groups[key] = &chanceryv1.WorkloadCoverage{Namespace: key[0], MutualTls: key[1], Authorization: key[2]}
			sum.Coverage = append(sum.Coverage, groups[key])
		}
		groups[key].Workloads = append(groups[key].Workloads, workload)
	}
	return sum
}
