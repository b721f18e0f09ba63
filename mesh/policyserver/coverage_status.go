package policyserver

import (
	"hash/maphash"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
)

// coveredStatus is an object's status with its enforcers. It is the JSON in chancery.v1.PolicyStatus.
type coveredStatus struct {
	policy.Status
	Enforcement enforcement.Shares          `json:"enforcement,omitempty"`
	Cohorts     []enforcement.CohortVerdict `json:"cohorts,omitempty"` // see cohortList
	held        int                         // counts the workloads whose proxies are known to have the object
	sources     []*objectCoverage           // its coverage in each cluster that owns it
}

// cover adds each object's enforcers to its status, and a warning for each gap.
func (c *Coverage) cover(statuses []policy.Status) []coveredStatus {
	byRef := map[policy.Ref][]objectInCluster{}
	s := c.current()
	for at := range s.objects {
		byRef[at.Ref] = append(byRef[at.Ref], at)
	}
	all := make([]coveredStatus, len(statuses))
	for i, status := range statuses {
		covered := &all[i]
		source := intakeSource(status.Source)
		field := ""
		for _, at := range byRef[status.Ref] {
			if o := s.objects[at]; s.attachers.Owns(at.cluster, source) {
				field = max(field, o.field)
				covered.held += o.held
				covered.sources = append(covered.sources, o)
				for _, share := range o.shares {
					covered.Enforcement.Add(share.Verdict, share.Group)
				}
			}
		}
		covered.Status = status
		covered.Warnings = slices.Clone(status.Warnings)
		if total := covered.Enforcement.Total(); total.Workloads > covered.Attached {
			// Without secure naming, the attachers know only the pods that agents report.
			covered.Attached = total.Workloads
			covered.Examples = total.Examples
			covered.Warnings = slices.DeleteFunc(covered.Warnings, func(p policy.Problem) bool {
				return strings.HasPrefix(p.Message, enforcement.AttachedToNothing)
			})
		}
		for _, gap := range covered.Enforcement.Where(enforcement.Verdict.Gap) {
			p := policy.Problem{Message: gap.Warning()}
			if gap.Enforcer == dataplane.Ztunnel {
				p.Field = field
			}
			covered.Warnings = append(covered.Warnings, p)
		}
	}
	return all
}

var digestSeed = maphash.MakeSeed()

// digest returns a value that changes when an object gains or loses a verdict, or its only confirmation.
func (s *survey) digest() (sum uint64) {
	type entry struct {
		objectInCluster
		enforcement.Verdict
		held bool
	}
	for at, o := range s.objects {
		for _, share := range o.shares {
			sum += maphash.Comparable(digestSeed, entry{at, share.Verdict, o.held > 0})
		}
	}
	return sum
}
