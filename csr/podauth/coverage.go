package podauth

import (
	"slices"
	"strings"
	"time"
)

// NodeWithPods is a node that has live pods.
type NodeWithPods struct {
	Name     string
	AgentPod string // NAMESPACE/NAME of a live node agent pod on it; empty if there is none
}

// ztunnel is the conventional name of a ztunnel's service account and app label. A ztunnel is listed in nodeAgents, but
// opens no Sync stream.
const ztunnel = "ztunnel"

// NodesNeedingAgents returns the nodes that have live pods, if the cluster is configured with a node agent other than
// ztunnel. It omits those that Kubernetes has given up. synced is false if the watch is too stale to tell.
func (w *PodIndex) NodesNeedingAgents() (nodes []NodeWithPods, synced bool) {
	// accounts has the namespace and name of each service account whose pods open a Sync stream.
	accounts := map[[2]string]bool{}
	for agent := range w.nodeAgents {
		if namespace, account, _ := strings.Cut(agent, "/"); account != ztunnel {
			accounts[[2]string{namespace, account}] = true
		}
	}
	now := time.Now()
	if len(accounts) == 0 {
		return nil, true
	}
	if !isCurrent(w.watch.Lag(now)) {
		return nil, false
	}
	w.mu.RLock()
	defer w.mu.RUnlock()
	live := func(p *pod) bool { return p.Account != "" && p.alive(now) } // static pods get no identity
	nodes = slices.Grow(nodes, len(w.byNode))
	for name, index := range w.byNode {
		node := NodeWithPods{Name: name}
		for _, p := range index.agents {
			switch account := [2]string{p.Namespace, p.Account}; {
			case !accounts[account] || !live(p): // not a live agent
			case p.Labels["app"] == ztunnel: // a ztunnel whose service account has another name
				delete(accounts, account)
			default:
				node.AgentPod = max(node.AgentPod, p.Namespace+"/"+p.Name) // the same one at each call
			}
		}
		if slices.ContainsFunc(index.pods, live) && !w.givenUp(name, now) {
			nodes = append(nodes, node)
		}
	}
	// Every configured node agent has turned out to be a ztunnel.
	if len(accounts) == 0 {
		return nil, true
	}
	return nodes, true
}
