// Package namedpods presents the pods that secure naming watches as the workloads of policies.
package namedpods

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/trust/naming"
)

// Source returns at most the given number of pods, by cluster. namingserver.Controller.Pods is one.
type Source func(most int) map[string][]naming.Pod

// Pods returns up to parse.MaxExportedPods workloads. Those of one cluster with equal labels share one map.
func (s Source) Pods() (all []policy.Workload) {
	for cluster, pods := range s(parse.MaxExportedPods) {
		all = appendPods(all, cluster, pods)
	}
	return all
}

func appendPods(all []policy.Workload, cluster string, pods []naming.Pod) []policy.Workload {
	all = slices.Grow(all, len(pods))
	shared := map[naming.Labels]map[string]string{"": {}}
	for _, p := range pods {
		if shared[p.Labels] == nil {
			shared[p.Labels] = map[string]string{}
			for l := range strings.SplitSeq(string(p.Labels), ",") {
				k, v, _ := strings.Cut(l, "=")
				shared[p.Labels][k] = v
			}
		}
		all = append(all, policy.Workload{
			Cluster: cluster, Namespace: p.Namespace, ServiceAccount: p.Account, Name: p.Name, Labels: shared[p.Labels],
		})
	}
	return all
}
