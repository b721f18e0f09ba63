package policies

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
)

// This file owns what agents say of the policies that they were sent, put together for people: by object, and by workload.
//
// It refuses to mix up an agent that keeps newer policies with a proxy that rejects some.

// Bounds.
const (
	maxRejections   = 5
	reportsMaxNamed = 20
	reportsMaxWords = 300
)

// Rollout is what agents say of one object.
type Rollout struct {
	Agents, Acknowledged uint32
	Rejections           []*chanceryv1.PolicyRejection
}

// RolloutOf says of each object what agents say of the sets that it is in.
func RolloutOf(reports []agents.PolicyReport) map[policy.Ref]*Rollout {
	all := map[policy.Ref]*Rollout{}
	for _, r := range reports {
		if r.Set == nil {
			continue
		}
		for ref := range refsOf(r.Set) {
			one := all[ref]
			if one == nil {
				one = &Rollout{}
				all[ref] = one
			}
			one.Agents++
			if r.Acknowledged >= r.Set.Generation {
				one.Acknowledged++
			}
			for _, j := range rejections(&r) {
				if len(one.Rejections) < maxRejections {
					one.Rejections = append(one.Rejections, j)
				}
			}
		}
	}
	return all
}

// rejections are those of what was compiled. That a set is older says nothing of its objects.
func rejections(r *agents.PolicyReport) []*chanceryv1.PolicyRejection {
	if len(r.Newer) > 0 {
		return nil
	}
	return r.Rejections
}

// refsOf returns the objects that a set is made of.
func refsOf(s *policy.Set) map[policy.Ref]bool {
	refs := map[policy.Ref]bool{}
	for _, a := range s.Authorizations {
		refs[a.Ref] = true
	}
	for _, r := range s.Requests {
		refs[r.Ref] = true
	}
	for _, from := range []*policy.Ref{s.Peer.From, s.Peer.PortsFrom} {
		if from != nil {
			refs[*from] = true
		}
	}
	return refs
}

// Rejected returns how many workloads have proxies that reject what was compiled, and the first of these.
func Rejected(reports []agents.PolicyReport) (n uint32, some []string) {
	return reportsNamed(reports, func(r *agents.PolicyReport) string {
		all := rejections(r)
		if len(all) == 0 {
			return ""
		}
		return all[0].GetResource() + ": " + all[0].GetWhy()
	})
}

// Older returns how many workloads have agents that keep newer policies than they were sent, and the first of these.
func Older(reports []agents.PolicyReport) (n uint32, some []string) {
	return reportsNamed(reports, func(r *agents.PolicyReport) string {
		if len(r.Newer) == 0 {
			return ""
		}
		k := r.Newer[0]
		text := fmt.Sprintf("it keeps another server's %s from cluster %s at revision %d",
			k.GetKind(), k.GetCluster(), k.GetRevision())
		switch read, ok := agents.SubscribedWorkload(r.Read, k); {
		case !ok:
		case read.Failing:
			text += fmt.Sprintf(", and rejects this server's revision %d; this server cannot read them now",
				read.Revision)
		default:
			text += fmt.Sprintf(", and rejects this server's revision %d", read.Revision)
		}
		return text
	})
}

// reportsNamed counts the workloads of which there is something to say, and says it of the first by name.
func reportsNamed(reports []agents.PolicyReport, say func(*agents.PolicyReport) string) (n uint32, some []string) {
	words := map[string]string{}
	for i := range reports {
		r := &reports[i]
		what := say(r)
		if what == "" {
			continue
		}
		n++
		who := r.Workload.String() + " of " + r.Agent
		words[who] = text.Shorten(who+": "+what, reportsMaxWords)
	}
	for _, who := range slices.Sorted(maps.Keys(words)) {
		if len(some) < reportsMaxNamed {
			some = append(some, words[who])
		}
	}
	return n, some
}
