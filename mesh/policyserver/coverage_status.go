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
	sources     []*coverage                 // its coverage in each cluster that owns it
}

// cover adds each object's enforcers to its status, and a warning for each gap.
func (d *Controller) cover(statuses []policy.Status) []coveredStatus {
	byRef := map[policy.Ref][]located{}
	s := d.surveyed()
	for at := range s.objects {
		byRef[at.Ref] = append(byRef[at.Ref], at)
	}
	all := make([]coveredStatus, len(statuses))
	for i, status := range statuses {
		c := &all[i]
		source := intakeSource(status.Source)
		field := ""
		for _, at := range byRef[status.Ref] {
			if o := s.objects[at]; d.views.Owns(at.cluster, source) {
				field = max(field, o.field)
				c.held += o.held
				c.sources = append(c.sources, o)
				for _, share := range o.shares {
					c.Enforcement.Add(share.Verdict, share.Group)
				}
			}
		}
		c.Status = status
		c.Warnings = slices.Clone(status.Warnings)
		if total := c.Enforcement.Total(); total.Workloads > c.Attached { // without naming, only agents report pods
			c.Attached = total.Workloads
			c.Examples = total.Examples
			c.Warnings = slices.DeleteFunc(c.Warnings, func(p policy.Problem) bool {
				return strings.HasPrefix(p.Message, enforcement.AttachedToNothing)
			})
		}
		for _, gap := range c.Enforcement.Where(enforcement.Verdict.Gap) {
			p := policy.Problem{Message: gap.Warning()}
			if gap.Enforcer == dataplane.Ztunnel {
				p.Field = field
			}
			c.Warnings = append(c.Warnings, p)
		}
	}
	return all
}

var digestSeed = maphash.MakeSeed()

// digest returns a value that changes when an object gains or loses a verdict, or its only confirmation.
func (s *survey) digest() (sum uint64) {
	type entry struct {
		located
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

// Gaps describes the policies that some pods' proxies do not enforce, and those for which they close traffic. Both
// lists are sorted. d may be nil.
func (d *Controller) Gaps() (open, closed []string) {
	if d == nil {
		return nil, nil
	}
	for at, o := range d.surveyed().objects {
		for _, gap := range o.shares.Where(enforcement.Verdict.Gap) {
			name := describeRef(at.Ref)
			if len(d.mesh.proxies.Pods) > 1 {
				name += " in cluster " + at.cluster
			}
			if gap.Open() {
				open = append(open, name+" is "+gap.String())
			} else {
				closed = append(closed, name+" "+gap.String())
			}
		}
	}
	slices.Sort(open)
	slices.Sort(closed)
	return open, closed
}
