package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

// nodeStates are the states of a node, the worst first. The page lists the nodes in this order.
var nodeStates = []string{
	string(health.Critical), string(health.Warning), "offline", "unknown", "updating", "healthy",
}

// node is a node or a machine, as all replicas report it. A node without a name collects the agents whose node is not
// known.
type node struct {
	Cluster, Name string
	Machine       bool
	// HasAgent is set if a node or machine agent is connected, and NeedsAgent if one is expected but is not.
	HasAgent, NeedsAgent bool
	AgentPod, AgentHost  string
	SVIDs                uint64 // of that agent
	Sidecars             int
	Releases             status.ReleaseCounts // of its connected agents
	Replicas             []string
	State                string
	Notes                []string  // the reasons for State
	LastSeen             time.Time // of an enrolled machine

	sidecars [][]uint64                            // the fingerprints of its sidecars, one list for each replica
	pending  uint64                                // agents that have not acknowledged the latest roots and CRLs
	doubtful map[*replica][]*adminv1.SurveyedAgent // connected agents that may have a problem
	missing  map[*replica][]*adminv1.ExpectedAgent // agents that are expected but not connected
}

// nodes is the data of the page that lists nodes and machines.
type nodes struct {
	Listing[*node]
	Search string
	// Complete is set if every replica reported its nodes, and knows which need an agent.
	Complete        bool
	SeveralClusters bool
	Offline         int // machines
}

// nodeTable has the nodes by cluster and name.
type nodeTable map[[2]string]*node

// get returns a node, which it adds if the table lacks it.
func (t nodeTable) get(cluster, name string) *node {
	key := [2]string{cluster, name}
	if t[key] == nil {
		t[key] = &node{Cluster: cluster, Name: name, Releases: status.ReleaseCounts{}}
	}
	return t[key]
}

// loadNodes fetches all nodes, and selects the page here instead of at the servers. That is affordable because a
// replica sends only one row for each node. It is necessary because no single replica can tell which agents are
// missing.
func loadNodes(ctx context.Context, survey *Survey, query url.Values) (any, error) {
	survey.judge()
	table := nodeTable{}
	reported := 0
	for _, r := range survey.Replicas {
		if r.answer.Agents == nil {
			survey.AddGap(fmt.Sprintf("Replica %s did not report its nodes: %v", r.Name, r.answer.AgentsErr))
			continue
		}
		table.add(r)
		reported++
	}
	table.addMachines(ctx, survey)
	// The findings of an assessment without any agent are about the replicas, so they must not be shown for a node.
	common := survey.assess(func(*replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent) { return nil, nil })
	v := &nodes{Search: query.Get("q"), SeveralClusters: len(survey.State().Clusters) > 1,
		Complete: common.Agents.Complete && reported == len(survey.Replicas) && len(survey.failures) == 0}
	var rows []*node
	for _, n := range table {
		n.judge(survey, common.Findings, common.Unknown, v.Complete)
		if n.State == "offline" {
			v.Offline++
		}
		kind := "node"
		if n.Machine {
			kind = "machine"
			n.Cluster = ""
		}
		replicas := strings.Join(n.Replicas, " ")
		releases := n.Releases.String()
		if survey.Search.Matches(n.Name, n.Cluster, kind, n.State, n.AgentPod, n.AgentHost, replicas, releases) {
			rows = append(rows, n)
		}
	}
	for _, cluster := range survey.unsyncedClusters() {
		v.Complete = false
		survey.AddGap("The pod watch of cluster " + cluster + " is not synced, so its nodes without an " +
			"agent are missing.")
	}
	slices.SortFunc(rows, func(a, b *node) int {
		return cmp.Or(slices.Index(nodeStates, a.State)-slices.Index(nodeStates, b.State),
			strings.Compare(a.Name, b.Name), strings.Compare(a.Cluster, b.Cluster))
	})
	v.Listing = Paginate(rows, "nodes", query)
	return v, nil
}

// unsyncedClusters returns the clusters whose pod watch is not synced at any replica, so that none knows their nodes.
func (s *Survey) unsyncedClusters() (clusters []string) {
	first := true
	for _, r := range s.Replicas {
		if survey := r.answer.Agents; survey != nil {
			if first {
				clusters = slices.Clone(survey.UnsyncedClusters)
				first = false
			}
			clusters = slices.DeleteFunc(clusters, func(c string) bool { return !slices.Contains(survey.UnsyncedClusters, c) })
		}
	}
	return clusters
}

// add enters the survey of a replica.
func (t nodeTable) add(r *replica) {
	survey := r.answer.Agents
	doubtful := map[uint64][]*adminv1.SurveyedAgent{}
	for _, a := range survey.GetAgents() {
		key := fingerprint(a.GetKey())
		doubtful[key] = append(doubtful[key], a)
	}
	for _, x := range survey.GetSummary().GetNodes() {
		n := t.get(x.GetCluster(), x.GetName())
		n.Machine = x.GetMachine()
		n.Replicas = append(n.Replicas, r.Name)
		n.sidecars = append(n.sidecars, x.GetSidecars())
		n.pending += x.GetPending()
		n.Releases.AddNode(x)
		if len(x.GetAgents()) > 0 {
			n.HasAgent = true
			n.AgentPod = x.GetAgentPod()
			n.AgentHost = x.GetAgentHost()
			n.SVIDs = x.GetAgentSvids()
		}
		for _, key := range slices.Concat(x.GetAgents(), x.GetSidecars()) {
			n.doubtful = appendAt(n.doubtful, r, doubtful[key]...)
			delete(doubtful, key)
		}
	}
	for _, e := range survey.GetExpected() {
		n := t.get(e.GetCluster(), e.GetNodeName())
		n.missing = appendAt(n.missing, r, e)
		if e.GetNode() {
			n.NeedsAgent = true
			n.AgentPod = e.GetAgentPod()
		}
	}
}

// addMachines enters the enrolled machines, including those without a connected agent. It asks every replica, because a
// replica knows exactly only when a machine last contacted that replica itself.
func (t nodeTable) addMachines(ctx context.Context, survey *Survey) {
	answers, err := Gather(survey, func(c *client.Conn) (*adminv1.ListMachinesResponse, error) {
		return adminv1.NewMachinesClient(c).ListMachines(ctx, new(adminv1.ListMachinesRequest), LargeResponse)
	})
	if err != nil {
		survey.AddGap("Offline machines could not be listed: " + err.Error())
	}
	for _, a := range answers {
		for _, m := range a.GetMachines() {
			n := t.get(csr.MachineCluster, m.GetName())
			n.Machine = true
			n.LastSeen = clock.Later(n.LastSeen, timeOf(m.LastSeen))
		}
	}
}

// appendAt appends values to m[r], and returns the map. It makes no entry if there are no values, so that judge can
// tell from the map's length whether a node has any.
func appendAt[T any](m map[*replica][]T, r *replica, values ...T) map[*replica][]T {
	if len(values) == 0 {
		return m
	}
	return collect.Put(m, r, append(m[r], values...))
}

// judge sets the node's State and Notes. It applies the checks of `chancery status` to the node's agents alone, and
// leaves out the common results, which are about the replicas. complete is nodes.Complete.
func (n *node) judge(survey *Survey, commonFindings []health.Finding, commonUnknown []string, complete bool) {
	n.Sidecars = countAgents(n.sidecars)
	slices.Sort(n.Replicas)
	state := len(nodeStates) - 1 // an index into nodeStates, which note can only make worse
	note := func(level, text string) {
		state = min(state, slices.Index(nodeStates, level))
		n.Notes = append(n.Notes, text)
	}
	if len(n.doubtful)+len(n.missing) > 0 {
		in := survey.assess(func(r *replica) ([]*adminv1.SurveyedAgent, []*adminv1.ExpectedAgent) {
			return n.doubtful[r], n.missing[r]
		})
		for _, x := range in.Findings {
			sameSubject := func(c health.Finding) bool { return c.ID == x.ID && c.Subject == x.Subject }
			if !slices.ContainsFunc(commonFindings, sameSubject) {
				note(string(x.Severity), x.Subject+" "+x.Problem)
			}
		}
		for _, what := range in.Unknown {
			if !slices.Contains(commonUnknown, what) {
				note("unknown", what)
			}
		}
	}
	if n.pending > 0 {
		note("updating", plural(n.pending, "agent has", "agents have")+" not acknowledged the latest roots and CRLs")
	}
	if n.Machine && !n.HasAgent && complete {
		note("offline", "its agent is connected to no replica")
	} else if n.Machine && !n.HasAgent {
		note("unknown", "its agent is not connected to the replicas that reported their agents")
	}
	// If a replica's report is missing, the node is known to be healthy only if it has a node agent and no sidecars.
	// That agent was checked by the replica that it is connected to, while more sidecars may be at the missing replica.
	if !complete && !n.Machine && (n.Sidecars > 0 || !n.HasAgent) {
		state = min(state, slices.Index(nodeStates, "unknown"))
	}
	n.State = nodeStates[state]
}
