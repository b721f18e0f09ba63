package agenthealth

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/sync/hub"
)

// summarize returns the fingerprints of all agents, and copies of the agents that may have a problem. With byNode, the
// summary also groups the agents by node.
func (s *Service) summarize(byNode bool) (sum *adminv1.AgentSummary, doubtful []hub.Agent) {
	size := s.lastSize.Load()
	sum = &adminv1.AgentSummary{Keys: make([]uint64, 0, size), Hosts: make([]uint64, 0, size)}
	nodes := map[[2]string]*adminv1.SurveyedNode{}
	var buffer []byte
	for a := range s.config.Agents.Scan() {
		buffer = appendKey(buffer[:0], a)
		key := paging.Fingerprint(buffer)
		buffer = append(buffer[:0], limits.Host(a.Remote)...)
		sum.Keys = append(sum.Keys, key)
		sum.Hosts = append(sum.Hosts, paging.Fingerprint(buffer))
		complains := a.Rejected != "" || listError(a) != "" || len(s.claimsOf(a)) > 0
		if complains || a.Omitted > 0 || len(s.suspectsOf(a)) > 0 {
			doubtful = append(doubtful, a.Clone())
		}
		if !byNode {
			continue
		}
		node := [2]string{a.Origin.Cluster, a.Origin.Node}
		if nodes[node] == nil {
			nodes[node] = &adminv1.SurveyedNode{
				Cluster: node[0], Name: node[1], Machine: a.IsMachine(), Releases: map[string]uint32{},
			}
			sum.Nodes = append(sum.Nodes, nodes[node])
		}
		addToNode(nodes[node], a, key)
	}
	s.lastSize.Store(int64(len(sum.Keys)))
	slices.Sort(sum.Keys)
	sum.Hosts = collect.Distinct(sum.Hosts)
	return sum, doubtful
}

// addToNode adds an agent to the summary of its node. key is the agent's fingerprint.
func addToNode(n *adminv1.SurveyedNode, a hub.Agent, key uint64) {
	if a.IsMachine() || (a.NodeMode && a.Origin.Node != "") {
		n.Agents = append(n.Agents, key)
		// A node may have two agents during an upgrade, and both serve the same pods. max picks the same values in any
		// order.
		n.AgentPod = max(n.AgentPod, a.Origin.PodName)
		n.AgentHost = max(n.AgentHost, limits.Host(a.Remote))
		n.AgentSvids = max(n.AgentSvids, uint64(len(a.Served))+a.Omitted)
	} else {
		n.Sidecars = append(n.Sidecars, key)
	}
	if a.Pending {
		n.Pending++
	}
	n.Releases[a.Release]++
}

// isConnected reports whether a summary has the key. It is false for a nil summary.
func isConnected(sum *adminv1.AgentSummary, key string) bool {
	if sum == nil {
		return false
	}
	_, found := slices.BinarySearch(sum.Keys, paging.Fingerprint([]byte(key)))
	return found
}

// listError returns why an agent is not told of its pods or registrations.
func listError(a hub.Agent) string {
	return cmp.Or(a.NodePods().GetError(), a.Registrations().GetError())
}

// claimsOf returns the health findings that an agent reports about itself.
func (s *Service) claimsOf(a hub.Agent) []syncwire.Claim {
	return a.Claims(s.config.Clusters[a.Origin.Cluster].RenewalAge())
}
