package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health/delivered"
)

// Inventory lists who holds this replica's certificates, and which agents are absent: those have no open stream to this
// replica. Its methods are safe for concurrent use.
type Inventory struct {
	table    *table
	liveness *Liveness
	lock     classifierLock
}

// Holding is the last certificate of a client without a consumer table. It must not be changed.
type Holding struct {
	Client *Client
	Leaf   *Leaf
	Issued time.Time
}

// Holdings returns the clients whose last certificate from this replica has not expired, and is not known to have been
// replaced. It locks one shard at a time.
func (n *Inventory) Holdings(now time.Time) (all []Holding) {
	n.table.each(func(_ uint64, e *entry) {
		if e.client.caller != nil && e.client.latest != nil && len(e.issued) > 0 && now.Before(e.client.latest.NotAfter) {
			all = append(all, Holding{e.client.caller, e.client.latest, time.UnixMilli(e.client.respondedAt)})
		}
	})
	return all
}

// LiveHoldings is Holdings for the clients in pods that renew by themselves. It omits those whose identity is revoked,
// and those whose pod, or whose workload on a node, is known to be gone.
func (n *Inventory) LiveHoldings(now time.Time) []Holding {
	liveness := n.liveness.current()
	return slices.DeleteFunc(n.Holdings(now), func(h Holding) bool {
		if !h.Client.Renews || h.Client.CallerPod == "" {
			return true
		}
		running, known := liveness.isRunning(h.Client)
		return known && !running
	})
}

// Holders visits the agents and the clients that renew, also after their certificates have expired. Several holders may
// have the same key. visit must not block, call the ledger, or keep or change its argument.
func (n *Inventory) Holders(visit func(*delivered.Holder)) {
	var client, agent delivered.Holder
	n.table.each(func(_ uint64, e *entry) {
		if x, known := e.client.lastResponse(); known {
			visit(clientHolder(&client, e.client.renewer, x))
		}
		e.agent.eachOpenReport(func(x *report) {
			agent = x.holder()
			agent.Connected = true
			visit(&agent)
		})
	})
	for shard := range shards {
		for _, h := range n.withoutExempt(n.table.absent.list(shard)) {
			visit(h)
		}
	}
}

// withoutExempt drops the absent agents that are gone or excluded, as the gates do.
func (n *Inventory) withoutExempt(all []*delivered.Holder) []*delivered.Holder {
	c, unlock := n.lock()
	defer unlock()
	now := time.Now().UnixMilli()
	return slices.DeleteFunc(all, func(h *delivered.Holder) bool {
		if h.Agent == nil {
			return false
		}
		e := &entry{isAgent: true, pod: PodKey(h.Pod[:])}
		e.agent = agentState{identity: h.Identity, origin: Origin(*h.Agent)}
		e.issued = []leaf{{at: max(h.At, h.Renewal.At)}}
		reason := c.exemption(e, new(verdict), now)
		return reason == wait.Gone || reason == wait.Excluded
	})
}

// ForgetHolders drops the absent holders that are gone for good. It must be called regularly. gone runs without a lock.
func (n *Inventory) ForgetHolders(gone func(*delivered.Holder) bool) { n.table.absent.forget(gone) }

// Unrecorded returns the last time at which this replica may have issued a valid certificate that it has no record of.
// It is zero if there is none.
func (n *Inventory) Unrecorded(now time.Time) time.Time {
	c, unlock := n.lock()
	defer unlock()
	switch {
	case !c.previous.inherited && c.config.StatusRecords != nil, now.Unix() < c.table.overflowExpiry.Load():
		return now
	case now.Before(c.previous.lastUnlisted(c.table.overflow())):
		return c.previous.start
	}
	return time.Time{}
}

// HasAgentAbsentSince reports whether an agent with a valid certificate is not connected, and has not reported since a
// time. Such an agent's workloads lack the later updates, unless the agent has moved to another replica.
func (n *Inventory) HasAgentAbsentSince(since, now time.Time) (found bool) {
	c, unlock := n.lock()
	defer unlock()
	reportedLater := func(x report) bool { return x.at > since.UnixMilli() }
	c.eachAgent(now, func(e *entry, v verdict) {
		absent := !e.agent.isStandIn && !e.agent.connected() && !slices.ContainsFunc(e.agent.reports, reportedLater)
		found = found || (absent && v.reason == wait.Current && int64(c.streamedUntil(e)) > now.Unix())
	})
	return found
}

// AbsentAgent is an agent that has no stream to this replica, while its workloads may hold valid SVIDs.
type AbsentAgent struct {
	Origin Origin
	PodKey uint64 // 0 if its pod is unknown
}

// AbsentAgents returns the absent agents that may hold a valid certificate. Most are connected to another replica. A
// zero AbsentAgent stands for those that this replica has lost track of.
func (n *Inventory) AbsentAgents(now time.Time) (all []AbsentAgent) {
	c, unlock := n.lock()
	defer unlock()
	if now.Before(c.previous.lost) {
		all = append(all, AbsentAgent{})
	}
	valid := func(x leaf) bool { return int64(x.until) > now.Unix() }
	c.eachAgent(now, func(e *entry, v verdict) {
		// An agent with the reason wait.CutOff is listed, because it still trusts its removed root.
		if e.agent.connected() || v.reason == wait.Excluded {
			return
		}
		if slices.ContainsFunc(e.issued, valid) || valid(leaf{until: c.streamedUntil(e)}) {
			if a := (AbsentAgent{e.agent.origin, locate(e, Laggard{}).PodKey}); a != (AbsentAgent{}) {
				all = append(all, a)
			}
		}
	})
	return all
}
