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

// This file combines the replicas' surveys of their agents. To stay small, a survey in summary form leaves out the
// healthy agents. It has only a sorted list of fingerprints (hashes) of the keys that identify the connected agents.

func fingerprint(s string) uint64 { return paging.Fingerprint([]byte(s)) }

func hasFingerprint(sorted []uint64, s string) bool {
	_, found := slices.BinarySearch(sorted, fingerprint(s))
	return found
}

// joinAgents corrects each replica's survey with the fingerprints of all replicas, so that summaries lead to the same
// findings as full surveys. For example, an expected agent is not missing if it is connected to any replica.
func (s *Survey) joinAgents() {
	for _, r := range s.Replicas {
		r.keys = r.answer.Agents.GetSummary().GetKeys()
	}
	for _, r := range s.Replicas {
		survey := r.answer.Agents
		if survey == nil {
			continue
		}
		survey.Expected = slices.DeleteFunc(survey.Expected, func(e *adminv1.ExpectedAgent) bool {
			return slices.ContainsFunc(s.Replicas, func(o *replica) bool { return hasFingerprint(o.keys, e.GetKey()) })
		})
		survey.Absent = slices.DeleteFunc(survey.Absent, func(a *adminv1.SurveyedAgent) bool {
			return s.connectedElsewhere(r, a.GetKey())
		})
		survey.Unreached = survey.Unreached && s.connectedAgents() == 0
		// A host whose agent was rejecting has recovered if any replica's summary lists it. A stand-in takes the place
		// of the healthy agent that the summary leaves out.
		for _, rejecting := range survey.Rejecting {
			host := rejecting.GetHost()
			if slices.ContainsFunc(s.Replicas, func(o *replica) bool {
				return hasFingerprint(o.answer.Agents.GetSummary().GetHosts(), host)
			}) {
				r.recovered = append(r.recovered, &adminv1.SurveyedAgent{Key: "host " + host, Host: host})
			}
		}
	}
}

// connectedElsewhere reports whether an agent that is absent from one replica is connected to another. The key of an
// absent pod is only a prefix of its agent's key, which no fingerprint can match. For a pod, it therefore searches the
// other replicas' full keys.
func (s *Survey) connectedElsewhere(absentFrom *replica, key string) bool {
	return slices.ContainsFunc(s.Replicas, func(o *replica) bool {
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
	survey, _ := status.FetchAgents(ctx, c, new(adminv1.SurveyAgentsRequest), LargeResponse)
	return collect.Distinct(collect.Map(survey.GetAgents(), (*adminv1.SurveyedAgent).GetKey))
}

// assess evaluates the health of the installation as if each replica's survey had only the agents that pick returns.
// The counts of agents in the result are therefore not valid.
func (s *Survey) assess(
	pick func(*replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent),
) *status.Installation {
	var answers []*status.Answer
	for _, r := range s.Replicas {
		a := *r.answer
		if all := a.Agents; all != nil {
			agents, expected := pick(r)
			a.Agents = &adminv1.SurveyAgentsResponse{Agents: slices.Concat(agents, r.recovered), Expected: expected,
				Rejecting: all.Rejecting, UnsyncedClusters: all.UnsyncedClusters, Absent: all.Absent,
				Unreached: all.Unreached}
		}
		answers = append(answers, &a)
	}
	return status.Assess(answers, s.failures)
}

// connectedAgents counts the agents of the replicas that answered.
func (s *Survey) connectedAgents() (n int) {
	var lists [][]uint64
	for _, r := range s.Replicas {
		lists = append(lists, r.keys)
		if r.answer.Agents == nil && r.State.CRLs != nil { // without a survey, use the count in the replica's CRL status
			n += int(r.State.CRLs.Agents)
		}
	}
	return n + countAgents(lists)
}

// countAgents counts the agents in the lists of fingerprints, one list for each replica. A key at two replicas is one
// agent that is moving between them, but a key that occurs twice at one replica is two agents. So each key counts as
// often as it occurs in the list that has it most often: [a a b] and [a c] make 4.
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
