package console

import (
	"context"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
)

func fingerprint(s string) uint64 { return paging.Fingerprint([]byte(s)) }

func hasFingerprint(sorted []uint64, s string) bool {
	_, found := slices.BinarySearch(sorted, fingerprint(s))
	return found
}

// joinAgents accounts for the healthy agents, which a summary does not list, so that the surveys get the same findings
// as full ones. An expected agent is not missing if it is connected to any replica.
func (f *fleet) joinAgents() {
	for _, r := range f.Replicas {
		r.keys = r.answer.Agents.GetSummary().GetKeys()
	}
	for _, r := range f.Replicas {
		survey := r.answer.Agents
		if survey == nil {
			continue
		}
		survey.Expected = slices.DeleteFunc(survey.Expected, func(e *adminv1.ExpectedAgent) bool {
			return slices.ContainsFunc(f.Replicas, func(o *replica) bool { return hasFingerprint(o.keys, e.GetKey()) })
		})
		survey.Absent = slices.DeleteFunc(survey.Absent, func(a *adminv1.SurveyedAgent) bool {
			return f.connectedElsewhere(r, a.GetKey())
		})
		survey.Unreached = survey.Unreached && f.connectedAgents() == 0
		for _, rejecting := range survey.Rejecting {
			host := rejecting.GetHost()
			if slices.ContainsFunc(f.Replicas, func(o *replica) bool {
				return hasFingerprint(o.answer.Agents.GetSummary().GetHosts(), host)
			}) {
				r.recovered = append(r.recovered, &adminv1.SurveyedAgent{Key: "host " + host, Host: host})
			}
		}
	}
}

// connectedElsewhere reports whether an agent that is absent from one replica is connected to another. The key of an
// absent pod is only a prefix, which no fingerprint can match.
func (f *fleet) connectedElsewhere(absentFrom *replica, key string) bool {
	return slices.ContainsFunc(f.Replicas, func(o *replica) bool {
		if o == absentFrom || !strings.HasPrefix(key, "pod ") {
			return hasFingerprint(o.keys, key)
		}
		all := o.wholeKeys()
		i, _ := slices.BinarySearch(all, key)
		return i < len(all) && strings.HasPrefix(all[i], key)
	})
}

// fetchWholeKeys returns the sorted keys of a replica's agents, or none if it does not answer.
func fetchWholeKeys(ctx context.Context, c *client.Conn) []string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	survey, _ := status.FetchAgents(ctx, c, new(adminv1.SurveyAgentsRequest), largeResponse)
	return collect.Distinct(collect.Map(survey.GetAgents(), (*adminv1.SurveyedAgent).GetKey))
}

// assess judges the replicas with the agents that pick selects from each survey. Its counts of agents are not valid.
func (f *fleet) assess(
	pick func(*replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent),
) *status.Installation {
	var answers []*status.Answer
	for _, r := range f.Replicas {
		a := *r.answer
		if all := a.Agents; all != nil {
			agents, expected := pick(r)
			a.Agents = &adminv1.SurveyAgentsResponse{Agents: slices.Concat(agents, r.recovered), Expected: expected,
				Rejecting: all.Rejecting, UnsyncedClusters: all.UnsyncedClusters, Absent: all.Absent,
				Unreached: all.Unreached}
		}
		answers = append(answers, &a)
	}
	return status.Assess(answers, f.failures)
}

// connectedAgents counts the agents of the replicas that answered.
func (f *fleet) connectedAgents() (n int) {
	var lists [][]uint64
	for _, r := range f.Replicas {
		lists = append(lists, r.keys)
		if r.answer.Agents == nil && r.State.CRLs != nil {
			n += int(r.State.CRLs.Agents)
		}
	}
	return n + countAgents(lists)
}

// countAgents counts the keys of several replicas. An agent that is moving can have a stream at two replicas, while
// those with one key at one replica are distinct.
func countAgents(lists [][]uint64) (n int) {
	if len(lists) == 1 {
		return len(lists[0])
	}
	most := map[uint64]int{}
	for _, keys := range lists {
		own := make(map[uint64]int, len(keys))
		for _, key := range keys {
			own[key]++
			if own[key] > most[key] {
				most[key]++
				n++
			}
		}
	}
	return n
}
