package policyserver

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/meshsync"
	"github.com/chancery-project/chancery/policy"
)

// AgentReports supplies what agents report about their workloads' policies.
type AgentReports struct {
	all      func() []meshsync.PolicyReport
	problems func() []meshsync.PolicyReport // only the reports of a problem
}

func newAgentReports() *AgentReports {
	none := func() []meshsync.PolicyReport { return nil }
	return &AgentReports{all: none, problems: none}
}

// SetSources sets the sources of the reports: of all, and a cheaper one for health checks, which need only the reports
// of a problem. Call it before Controller.Run.
func (a *AgentReports) SetSources(all, problems func() []meshsync.PolicyReport) {
	a.all = all
	a.problems = problems
}

// outdated describes the first few workloads that keep their previous policies.
func (a *AgentReports) outdated() (all []string) {
	for _, r := range a.problems() {
		if r.Failure != "" {
			all = append(all, fmt.Sprintf("workload %s of %s keeps its previous policies: %s",
				r.Workload, r.Agent, r.Failure))
		}
	}
	slices.Sort(all)
	return all[:min(len(all), maxNamed)]
}

// maxRejections limits the rejections reported for one object.
const maxRejections = 5

// Rollout is what agents report about one object.
type Rollout struct {
	Agents, Acknowledged uint32
	Rejections           []*chanceryv1.PolicyRejection
}

// rolloutOf aggregates the agents' reports by object. It counts the objects that a policy requires along with it.
func rolloutOf(reports []meshsync.PolicyReport, required map[policy.Ref][]policy.Ref) map[policy.Ref]*Rollout {
	all := map[policy.Ref]*Rollout{}
	for _, r := range reports {
		if r.Set == nil {
			continue
		}
		for ref := range refsOf(r.Set, required) {
			one := all[ref]
			if one == nil {
				one = &Rollout{}
				all[ref] = one
			}
			one.Agents++
			if r.Acknowledged >= r.Set.Generation {
				one.Acknowledged++
			}
			more := rejections(&r)
			one.Rejections = append(one.Rejections, more[:min(len(more), maxRejections-len(one.Rejections))]...)
		}
	}
	return all
}

// rejections returns the proxies' rejections. It returns none if the agent has refused the set as stale, which says
// nothing about its objects.
func rejections(r *meshsync.PolicyReport) []*chanceryv1.PolicyRejection {
	if len(r.Newer) > 0 {
		return nil
	}
	return r.Rejections
}

// describeRejection returns the reason for a rejection, after the filter's name if it is a proxy's.
func describeRejection(r *chanceryv1.PolicyRejection) string {
	if r.GetResource() == "" {
		return r.GetWhy()
	}
	return r.GetResource() + ": " + r.GetWhy()
}

// refsOf returns the objects that a set is made of.
func refsOf(s *policy.Set, required map[policy.Ref][]policy.Ref) map[policy.Ref]bool {
	refs := collect.Set(s.Authorizations, func(a *policy.Authorization) policy.Ref { return a.Ref })
	for _, r := range s.Requests {
		refs[r.Ref] = true
	}
	for _, from := range []*policy.Ref{s.Peer.From, s.Peer.PortsFrom} {
		if from != nil {
			refs[*from] = true
		}
	}
	add := func(grants []*policy.Grant) {
		for _, g := range grants {
			refs[g.Ref] = true
			for _, ref := range required[g.Ref] {
				refs[ref] = true
			}
		}
	}
	for _, p := range s.Ports {
		refs[p.Ref] = true
		add(p.Grants)
		for _, route := range p.Routes {
			refs[route.Ref] = true
			add(route.Grants)
		}
	}
	return refs
}

// Rejected counts the workloads whose proxies reject their policies, and describes the first few.
func Rejected(reports []meshsync.PolicyReport) (n uint32, some []string) {
	return summarize(reports, func(r *meshsync.PolicyReport) string {
		all := rejections(r)
		if len(all) == 0 {
			return ""
		}
		return describeRejection(all[0])
	})
}

// Older counts the workloads whose agents have newer policies than this server, and describes the first few.
func Older(reports []meshsync.PolicyReport) (n uint32, some []string) {
	return summarize(reports, func(r *meshsync.PolicyReport) string {
		if len(r.Newer) == 0 {
			return ""
		}
		k := r.Newer[0]
		text := fmt.Sprintf("it keeps another server's %s from cluster %s at revision %d",
			k.GetKind(), k.GetCluster(), k.GetRevision())
		switch read, ok := meshsync.FindVersion(r.Read, k); {
		case !ok: // this server has no revision of that kind
		case read.Failing:
			text += fmt.Sprintf(", and rejects this server's revision %d; this server cannot read them now",
				read.Revision)
		default:
			text += fmt.Sprintf(", and rejects this server's revision %d", read.Revision)
		}
		return text
	})
}

// summarize counts the workloads for which describe returns a message, and returns the first few messages.
func summarize(
	reports []meshsync.PolicyReport, describe func(*meshsync.PolicyReport) string,
) (n uint32, some []string) {
	messages := map[string]string{}
	for i := range reports {
		r := &reports[i]
		message := describe(r)
		if message == "" {
			continue
		}
		n++
		who := r.Workload.String() + " of " + r.Agent
		messages[who] = text.Shorten(who+": "+message, maxMessage)
	}
	for _, who := range slices.Sorted(maps.Keys(messages)) {
		if len(some) < maxNamed {
			some = append(some, messages[who])
		}
	}
	return n, some
}
