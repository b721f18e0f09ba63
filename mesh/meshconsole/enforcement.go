package meshconsole

import (
	"iter"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/mesh/workloadlist"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/workloads"
)

// notice is a policy that the proxies of some of a workload's pods do not enforce as written.
type notice struct {
	Policy string
	enforcement.Share
}

// complaints merges the problems that the replicas report about pods. A replica that knows a pod and sees no problem
// dismisses the complaints of the others, because it may be the only replica that knows of the pod's own Envoy.
type complaints[Pod comparable, V any] struct {
	pods      []Pod // in the order of their first complaint
	first     map[Pod]V
	dismissed map[Pod]bool
}

func newComplaints[Pod comparable, V any]() *complaints[Pod, V] {
	return &complaints[Pod, V]{first: map[Pod]V{}, dismissed: map[Pod]bool{}}
}

// raise records a complaint about a pod. Only the first one for each pod is kept.
func (c *complaints[Pod, V]) raise(pod Pod, v V) {
	if _, ok := c.first[pod]; !ok {
		c.pods = append(c.pods, pod)
		c.first[pod] = v
	}
}

// dismiss records that a replica knows the pod and has no complaint. Its order with raise does not matter.
func (c *complaints[Pod, V]) dismiss(pod Pod) { c.dismissed[pod] = true }

// upheld yields one complaint for each pod that no replica has dismissed.
func (c *complaints[Pod, V]) upheld() iter.Seq[V] {
	return func(yield func(V) bool) {
		for _, pod := range c.pods {
			if !c.dismissed[pod] && !yield(c.first[pod]) {
				return
			}
		}
	}
}

// commonNotices returns the notices that the replicas agree on, by workloadlist.WorkloadKey. Equal notices of a
// workload's pods are merged into one that counts those pods.
func commonNotices(exports []*export, volatile []string) map[string][]notice {
	type noticed struct {
		pod     *policy.Workload
		notices []enforcement.Notice
	}
	pods := newComplaints[[2]string, noticed]()
	for _, e := range exports {
		for i := range e.pods {
			pod := [2]string{e.pods[i].Cluster, e.pods[i].String()}
			if notices := e.notices[pod]; len(notices) > 0 {
				pods.raise(pod, noticed{&e.pods[i], notices})
			}
		}
		for pod, notices := range e.notices {
			if len(notices) == 0 {
				pods.dismiss(pod)
			}
		}
	}
	all := map[string][]notice{}
	for c := range pods.upheld() {
		p := c.pod
		key := workloadlist.WorkloadKey(workloads.NameOf(p, volatile), p, volatile)
		for _, n := range c.notices {
			i := slices.IndexFunc(all[key], func(x notice) bool { return x.Policy == n.Policy && x.Verdict == n.Verdict })
			if i < 0 {
				i = len(all[key])
				all[key] = append(all[key], notice{n.Policy, enforcement.Share{Verdict: n.Verdict}})
			}
			all[key][i].Group = all[key][i].Plus(dataplane.One(p.String()))
		}
	}
	return all
}

// Has reports whether one of the workload's policies has an outcome on some of its pods.
func (t target) Has(outcome enforcement.Outcome) bool {
	return slices.ContainsFunc(t.Notices, func(n notice) bool { return n.Outcome == outcome })
}
