package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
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

	pending   uint64 // agents that have not acknowledged the latest roots and CRLs
	connected []*adminv1.SurveyedAgent
	missing   []status.MissingAgent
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

// loadNodes groups the survey's agents by node, and selects the page here instead of at the servers. No single replica
// can tell which agents are missing.
func loadNodes(ctx context.Context, visit *Visit, query url.Values) (any, error) {
	in := visit.Installation()
	table := nodeTable{}
	placed := table.addConnected(ctx, visit)
	table.addMissing(in.Roster.Missing)
	table.addMachines(ctx, visit)
	v := &nodes{
		Search: query.Get("q"), SeveralClusters: len(visit.State().Clusters) > 1, Complete: in.Agents.Complete && placed,
	}
	var rows []*node
	for _, n := range table {
		n.judge(in, v.Complete)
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
		if visit.Search.Matches(n.Name, n.Cluster, kind, n.State, n.AgentPod, n.AgentHost, replicas, releases) {
			rows = append(rows, n)
		}
	}
	for _, cluster := range in.Roster.UnsyncedClusters {
		v.Complete = false
		visit.AddGap("The pod watch of cluster " + cluster + " is not synced, so its nodes without an " +
			"agent are missing.")
	}
	slices.SortFunc(rows, func(a, b *node) int {
		return cmp.Or(slices.Index(nodeStates, a.State)-slices.Index(nodeStates, b.State),
			strings.Compare(a.Name, b.Name), strings.Compare(a.Cluster, b.Cluster))
	})
	v.Listing = Paginate(rows, "nodes", query)
	return v, nil
}

// addConnected enters the connected agents. The survey does not say on which node each runs, so this asks the replicas.
// It reports whether all of them have answered.
func (t nodeTable) addConnected(ctx context.Context, visit *Visit) bool {
	unplaced := map[uint64][]*adminv1.SurveyedAgent{} // by the fingerprint of their key
	for _, a := range visit.Installation().Roster.Connected {
		key := paging.Fingerprint([]byte(a.GetKey()))
		unplaced[key] = append(unplaced[key], a)
	}
	answers, silence, _ := client.CallAll(ctx, visit.answering(), pageTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.SurveyAgentsResponse, error) {
			return status.FetchAgents(ctx, r.Conn, &adminv1.SurveyAgentsRequest{Summarize: true, ByNode: true})
		})
	for _, replica := range silence.Failed {
		visit.AddGap("This page lacks the nodes of " + replica)
	}
	for _, a := range answers {
		for _, x := range a.Value.GetSummary().GetNodes() {
			t.get(x.GetCluster(), x.GetName()).add(a.GetReplica(), x, unplaced)
		}
	}
	return len(silence.Failed) == 0
}

// add enters what one replica knows of the node, and takes its agents out of unplaced.
func (n *node) add(replica string, x *adminv1.SurveyedNode, unplaced map[uint64][]*adminv1.SurveyedAgent) {
	n.Machine = x.GetMachine()
	n.Replicas = append(n.Replicas, replica)
	n.pending += x.GetPending()
	n.Releases.AddNode(x)
	if len(x.GetAgents()) > 0 {
		n.HasAgent = true
		n.AgentPod = x.GetAgentPod()
		n.AgentHost = x.GetAgentHost()
		n.SVIDs = x.GetAgentSvids()
	}
	for i, key := range slices.Concat(x.GetSidecars(), x.GetAgents()) {
		if i < len(x.GetSidecars()) {
			n.Sidecars += len(unplaced[key])
		}
		n.connected = append(n.connected, unplaced[key]...)
		delete(unplaced, key)
	}
}

// addMissing enters the agents that are expected, but not connected.
func (t nodeTable) addMissing(missing []status.MissingAgent) {
	for _, e := range missing {
		n := t.get(e.GetCluster(), e.GetNodeName())
		n.missing = append(n.missing, e)
		if e.GetNode() {
			n.NeedsAgent = true
			n.AgentPod = e.GetAgentPod()
		}
	}
}

// addMachines enters the enrolled machines, including those without a connected agent. It asks every replica, because a
// replica knows exactly only when a machine last contacted that replica itself.
func (t nodeTable) addMachines(ctx context.Context, visit *Visit) {
	answers, err := Ask(ctx, visit, func(c *client.Conn) (*adminv1.ListMachinesResponse, error) {
		return adminv1.NewMachinesClient(c).ListMachines(ctx, new(adminv1.ListMachinesRequest), LargeResponse)
	})
	if err != nil {
		visit.AddGap("Offline machines could not be listed: " + err.Error())
	}
	for _, a := range answers {
		for _, m := range a.GetMachines() {
			n := t.get(csr.MachineCluster, m.GetName())
			n.Machine = true
			n.LastSeen = clock.Later(n.LastSeen, timeOf(m.LastSeen))
		}
	}
}

// judge sets the node's State and Notes, from the part of the survey that concerns its agents. complete is
// nodes.Complete.
func (n *node) judge(in *status.Installation, complete bool) {
	slices.Sort(n.Replicas)
	state := len(nodeStates) - 1 // an index into nodeStates, which note can only make worse
	note := func(level, text string) {
		state = min(state, slices.Index(nodeStates, level))
		n.Notes = append(n.Notes, text)
	}
	findings, unknown := in.JudgeAgents(n.connected, n.missing)
	for _, x := range findings {
		note(string(x.Severity), x.Sentence())
	}
	for _, what := range unknown {
		note("unknown", what)
	}
	refused := func(e status.MissingAgent) bool { return in.Roster.Refuses(e.GetKey()) }
	if slices.ContainsFunc(n.missing, refused) || (n.Machine && !n.HasAgent && in.Roster.Refuses("machine "+n.Name)) {
		note(string(health.Critical), "an agent is refused as too old")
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
