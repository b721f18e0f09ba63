package workloadlist

import (
	"iter"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/workloads"
)

// Protection is how far the policies of a workload's pods protect it.
type Protection struct {
	Namespace                string
	MutualTLS, Authorization explain.Coverage
}

// Protections has workloads by the fingerprint of their key.
type Protections map[uint64]Protection

// Add joins what is known of more pods of a workload.
func (all Protections) Add(workload uint64, p Protection) {
	if before, ok := all[workload]; ok {
		p.MutualTLS = p.MutualTLS.With(before.MutualTLS)
		p.Authorization = p.Authorization.With(before.Authorization)
	}
	all[workload] = p
}

// evaluated holds the inputs with which a workload's coverage was last computed. A further pod of the workload with the
// same inputs has the same policies, and is skipped.
type evaluated struct {
	cluster string
	pod     *policy.Pod // its ports and annotations
}

func notEnforced(n enforcement.Notice) bool { return n.Outcome == enforcement.NotEnforced }

// CoverWorkloads answers a query with want_coverage: it groups the workloads by namespace and protection, and lists the
// pods with a policy that no proxy enforces. objects are the policy objects, in JSON.
//
// It calls setOf for each pod whose policies may differ from those of the workload's previous pod, and noticesOf for
// every pod. Sending the pods instead would take the console about three times as long.
func CoverWorkloads(
	pods iter.Seq[policy.Workload], objects [][]byte, setOf func(policy.Workload) *policy.Set,
	noticesOf func(cluster, namespace, pod string) []enforcement.Notice,
) *chanceryv1.WorkloadSummary {
	sum := &chanceryv1.WorkloadSummary{Unenforced: map[uint64]uint64{}}
	volatile := volatileIn(objects)
	all := Protections{}
	last := map[uint64]evaluated{}
	for p := range pods {
		sum.Pods++
		workload := paging.Fingerprint([]byte(WorkloadKey(workloads.NameOf(&p, volatile), &p, volatile)))
		pod := paging.Fingerprint([]byte(p.Cluster + "/" + p.String()))
		if slices.ContainsFunc(noticesOf(p.Cluster, p.Namespace, p.Name), notEnforced) {
			sum.Unenforced[pod] = workload
		} else if !dataplane.OfPod(p.Labels, nil).HasAgent() {
			// Another replica may list this pod as unenforced. A pod whose label gives it an Envoy is left out, because
			// every replica sees that label.
			sum.OtherPods = append(sum.OtherPods, pod)
		}
		if before, ok := last[workload]; ok && before.cluster == p.Cluster && reflect.DeepEqual(before.pod, p.Pod) {
			continue
		}
		last[workload] = evaluated{p.Cluster, p.Pod}
		c := Protection{p.Namespace, explain.CoversNone, explain.CoversNone}
		if set := setOf(p); set != nil { // nil while its cluster's policies are not synced, which the export reports
			c.MutualTLS = explain.MutualTLSCoverage(set)
			c.Authorization = explain.AuthorizationCoverage(set)
		}
		all.Add(workload, c)
	}
	groups := map[Protection]*chanceryv1.WorkloadCoverage{}
	for workload, key := range all {
		if groups[key] == nil {
			groups[key] = &chanceryv1.WorkloadCoverage{
				Namespace: key.Namespace, MutualTls: string(key.MutualTLS), Authorization: string(key.Authorization),
			}
			sum.Coverage = append(sum.Coverage, groups[key])
		}
		groups[key].Workloads = append(groups[key].Workloads, workload)
	}
	return sum
}
