package policyserver

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// cohortList lists the workloads behind the counts in statuses, by cohort: a group of workloads on which every policy
// has the same outcome. Each replica has evidence only of its own proxies, so a command needs the names to join their
// answers.
type cohortList struct {
	*chanceryv1.WorkloadCohorts
	index map[*cohortMembers]int
}

func newCohortList() *cohortList {
	return &cohortList{new(chanceryv1.WorkloadCohorts), map[*cohortMembers]int{}}
}

// verdicts returns the verdicts on an object, and lists the cohorts that they refer to.
func (l *cohortList) verdicts(sources []*objectCoverage) (all []enforcement.CohortVerdict) {
	for _, o := range sources {
		for _, p := range o.parts {
			if p.outside {
				p.Expected = o.inMesh
			}
			all = append(all, enforcement.CohortVerdict{Verdict: p.Verdict, Cohort: l.add(p.of)})
		}
	}
	return all
}

// add lists a cohort if it is new, and returns its index in the list.
func (l *cohortList) add(m *cohortMembers) int {
	if i, ok := l.index[m]; ok {
		return i
	}
	c := &chanceryv1.WorkloadCohorts_Cohort{Cluster: m.cluster, Connected: m.connected, Confirmed: m.seen}
	c.Workloads = collect.Map(m.pods, func(p *podwatch.Pod) string { return p.Namespace + "/" + p.Name })
	if len(m.pods) == 0 {
		c.Workloads = m.Examples
	}
	l.index[m] = len(l.All)
	l.All = append(l.All, c)
	return l.index[m]
}
