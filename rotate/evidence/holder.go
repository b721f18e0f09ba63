package evidence

import (
	"time"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file builds holders, which describe the SVIDs that workloads were delivered. A holder is an agent, or a client
// that renews by itself, and it has a lease for each such SVID. No gate depends on holders.

// overdue returns the Unix time by which a certificate should have been renewed. at is when it was issued, in
// milliseconds, and until is its expiry, in seconds. If at is unknown, the result is the expiry.
func overdue(at int64, until uint32) uint32 {
	end := time.Unix(int64(until), 0)
	if at == 0 {
		return until
	}
	return uint32(syncwire.Overdue(end, end.Sub(time.UnixMilli(at))).Unix())
}

// agentHolder returns an agent's holder without its workloads. pod is given as in Client.Pod.
func agentHolder(identity string, o *Origin, pod []byte) delivered.Holder {
	h := delivered.Holder{Agent: (*delivered.Agent)(o), Cluster: o.Cluster, Identity: identity, Key: PodKey(pod)}
	if o.Machine != "" || o.NodeAgent {
		h.Key = hash("holder", o.Cluster, o.Node, o.MachineUID)
	} else {
		copy(h.Pod[:], pod)
	}
	return h
}

// NodeHolder returns the holder of a node whose agent has never been connected.
func NodeHolder(cluster, node string) delivered.Holder {
	return agentHolder("", &Origin{Cluster: cluster, Node: node, NodeAgent: true}, nil)
}

// clientHolder sets h to the holder of a client's certificate. It reuses h.Leases.
func clientHolder(h *delivered.Holder, c *Client, x leaf) *delivered.Holder {
	lease := delivered.Lease{Issuer: x.issuer, Overdue: overdue(x.at, x.until), Expires: x.until}
	*h = delivered.Holder{
		Key: c.nameKey(), Client: dataplane.OfClient(c.API, c.Caller, c.Identity), Cluster: c.Cluster, At: x.at,
		Workloads: delivered.Workloads{Leases: append(h.Leases[:0], lease)},
	}
	copy(h.Pod[:], c.Pod)
	if h.Client == dataplane.Ztunnel {
		h.Identity = c.Identity
	}
	return h
}

// recordRenewal records a certificate that an agent has not reported, unless a later one is known.
func recordRenewal(agent *delivered.Holder, x leaf) {
	if x.at >= agent.Renewal.At {
		agent.Renewal = delivered.Renewal{At: x.at, Overdue: overdue(x.at, x.until)}
	}
}

// weight returns the size of a stored holder in entries. h may be nil.
func weight(h *delivered.Holder) int {
	if h == nil {
		return 0
	}
	return 1 + len(h.Leases)/4
}
