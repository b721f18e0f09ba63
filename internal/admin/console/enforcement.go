package console

import (
	"slices"

	"github.com/chancery-project/chancery/internal/admin/paging"
	"github.com/chancery-project/chancery/internal/enforcement"
	"github.com/chancery-project/chancery/policy/workloads"
)

// notice is a policy that the proxies of some of a workload's pods do not enforce as written.
type notice struct {
	Policy string
	enforcement.Share
}

// commonNotices returns the first replica's notices by workload. It omits the pods for which another replica has none,
// because only one may know of a pod's own Envoy.
func commonNotices(exports []*export, volatile []string) map[string][]notice {
	all := map[string][]notice{}
	for _, p := range exports[0].pods {
		pod := [2]string{p.Cluster, p.String()}
		if len(exports[0].notices[pod]) == 0 || slices.ContainsFunc(exports, func(e *export) bool {
			notices, known := e.notices[pod]
			return known && len(notices) == 0
		}) {
			continue
		}
		key := paging.WorkloadKey(workloads.NameOf(&p, volatile), &p, volatile)
		for _, n := range exports[0].notices[pod] {
			i := slices.IndexFunc(all[key], func(x notice) bool { return x.Policy == n.Policy && x.Verdict == n.Verdict })
			if i < 0 {
				i, all[key] = len(all[key]), append(all[key], notice{n.Policy, enforcement.Share{Verdict: n.Verdict}})
			}
			all[key][i].Group = all[key][i].Plus(enforcement.One(p.String()))
		}
	}
	return all
}

// Has reports whether one of the workload's policies has an outcome on some of its pods.
func (t target) Has(outcome enforcement.Outcome) bool {
	return slices.ContainsFunc(t.Notices, func(n notice) bool { return n.Outcome == outcome })
}
