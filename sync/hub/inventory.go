package hub

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// This file answers questions about the connected agents, from their last reports.

// Agents returns a snapshot of each connected agent that has sent its first request.
func (h *Hub) Agents() []Agent {
	all := []Agent{}
	for a := range h.Scan() {
		all = append(all, a.Clone())
	}
	return all
}

// AgentsWithoutSVIDs is like Agents, but leaves out Served, which is most of the cost.
func (h *Hub) AgentsWithoutSVIDs() []Agent {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := make([]Agent, 0, len(h.streams))
	for s := range h.streams {
		if s.reported {
			all = append(all, h.describe(s))
		}
	}
	return all
}

// Scan iterates over the connected agents that have sent their first request. It reuses the memory of Served, so that a
// query over a large fleet causes almost no garbage collection. Use Clone to keep an agent beyond one iteration.
func (h *Hub) Scan() iter.Seq[Agent] {
	return func(yield func(Agent) bool) {
		h.mu.Lock()
		streams := slices.AppendSeq(make([]*stream, 0, len(h.streams)), maps.Keys(h.streams))
		h.mu.Unlock()
		var buffer []*chanceryv1.ServedSvid
		for _, s := range streams {
			h.mu.Lock()
			a := h.describe(s)
			served := s.served
			reported := s.reported
			h.mu.Unlock()
			if !reported {
				continue
			}
			for len(buffer) < served.n {
				buffer = append(buffer, new(chanceryv1.ServedSvid))
			}
			a.Served = buffer[:served.n]
			served.decodeInto(a.Served, a.ID)
			if !yield(a) {
				return
			}
		}
	}
}

// describe returns a stream's agent without Served. The caller holds mu.
func (h *Hub) describe(s *stream) Agent {
	return Agent{
		ID: s.id, Remote: s.remote, Origin: s.origin, Pod: s.pod, NodeMode: s.nodeMode,
		Omitted: s.omitted, Pending: h.updates.awaits(s),
		Rejected: s.refused, Release: s.release, findings: s.findings, stream: s,
	}
}

// SVIDs estimates how many SVIDs the connected agents hold.
func (h *Hub) SVIDs() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return max(len(h.streams), h.reports.svids)
}

// Served returns the SVIDs that agents report serving, and how many were dropped because of the limits.
func (h *Hub) Served() (all []*chanceryv1.ServedByAgent, omitted uint64) {
	var lists []servedList
	h.mu.Lock()
	for s := range h.streams {
		all = append(all, &chanceryv1.ServedByAgent{SpiffeId: s.id, Remote: s.remote})
		lists = append(lists, s.served)
		omitted += s.omitted
	}
	h.mu.Unlock()
	for i, list := range lists {
		all[i].Served = list.decode()
	}
	return all, omitted
}

// NearLimits returns one entry for each limit that connected agents report being near. An entry counts those agents and
// names the fullest one. The limits that most agents report come first, and ties are sorted by name.
func (h *Hub) NearLimits() []*chanceryv1.Capacity {
	h.mu.Lock()
	defer h.mu.Unlock()
	return nearLimits(h.streams)
}

// Copies describes the machines whose enrollment two running agents use at this replica, as after a disk was cloned.
func (h *Hub) Copies() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return copiedMachines(h.streams)
}

// Former returns the first agents, sorted, whose consumers request resources of a trust domain, and the total number of
// such agents.
func (h *Hub) Former(d trust.Domain) (some []Former, all int) {
	h.mu.Lock()
	some = formerUsers(h.streams, d)
	h.mu.Unlock()
	slices.SortFunc(some, func(a, b Former) int { return strings.Compare(a.Agent, b.Agent) })
	return some[:min(len(some), maxShown)], len(some)
}

// Fallbacks returns two sorted lists of the connected agents' notices. withheld has one line for each agent that
// withholds CRLs from a workload. others has the notices of any other reduced checking, including outdated JWT keys
// and proxies.
func (h *Hub) Fallbacks() (withheld []string, others []Fallback) {
	h.mu.Lock()
	withheld, others = reportedFallbacks(h.streams)
	h.mu.Unlock()
	others = append(others, h.JWT.outdated()...)
	slices.Sort(withheld)
	slices.SortFunc(others, func(a, b Fallback) int {
		return cmp.Or(strings.Compare(a.Agent, b.Agent), strings.Compare(a.Notice, b.Notice))
	})
	return withheld, others
}

// RecoveryKeys returns, by pin, the identities of the connected agents that report a recovery key other than the given
// ones.
func (h *Hub) RecoveryKeys(except []string) map[string][]string {
	byPin := map[string][]string{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		if s.recoveryKey != "" && !slices.Contains(except, s.recoveryKey) {
			byPin[s.recoveryKey] = append(byPin[s.recoveryKey], s.id)
		}
	}
	return byPin
}
