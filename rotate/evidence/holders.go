package evidence

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// This file lists the SVIDs that workloads were delivered. A holder is an agent, or a client that renews by itself, and
// it has a lease for each such SVID. No gate depends on holders.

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

// holder returns the holder for a report whose stream is open. The holder points into the stream; see lastingHolder.
func (x *report) holder() delivered.Holder {
	h := agentHolder(x.stream.identity, &x.stream.origin, []byte(x.stream.pod))
	h.At = x.at
	h.Workloads = x.workloads
	return h
}

// workloadsOf returns the workloads of a report. It bounds all counts and texts, and keeps pods only for a node agent,
// and paths only for a machine.
func (s *Stream) workloadsOf(m *chanceryv1.ConsumersState) (h delivered.Workloads) {
	w := m.GetWorkloads()
	named := s.origin.detailLimit()
	listed := w.GetListed()[:min(len(w.GetListed()), 10*named, syncwire.MaxWorkloads)]
	h.Omitted = uint32(len(w.GetListed())-len(listed)) + min(w.GetOmitted(), maxClaimed)
	h.Unobserved = min(w.GetUnobserved(), maxClaimed)
	h.Leases = make([]delivered.Lease, len(listed))
	for i, r := range listed {
		x := &h.Leases[i]
		x.Issuer = delivered.IssuerKey(r.GetIssuer())
		x.Overdue = uint32(r.GetOverdue())
		x.Expires = uint32(r.GetExpires())
		if s.origin.NodeAgent && r.GetPodUid() != "" {
			x.Pod = delivered.HashPod(s.origin.Cluster, r.GetPodUid())
		}
		if s.origin.Machine != "" {
			x.Path = shortenCopy(r.GetPath(), maxName)
		}
		if r.GetWhy() != "" {
			x.Fault = &delivered.Fault{Invalid: r.GetInvalid(), Undelivered: r.GetUndelivered(), Volume: r.GetVolume()}
		}
		if x.Fault != nil && i < named {
			x.Fault.Name = shortenCopy(r.GetName(), maxName)
			x.Fault.Why = shortenCopy(r.GetWhy(), maxWhy)
			x.Fault.Refusal = shortenCopy(r.GetRefusal(), maxName)
		}
	}
	if m := w.GetMounted(); m != nil && s.origin.NodeAgent && len(m.GetPods()) <= syncwire.MaxWorkloads {
		h.Mounted = make(map[delivered.PodHash]uint32, len(m.GetPods()))
		for uid, n := range m.GetPods() {
			h.Mounted[delivered.HashPod(s.origin.Cluster, uid)] = n
		}
	}
	return h
}

// NodeHolder returns the holder of a node whose agent has never been connected.
func NodeHolder(cluster, node string) delivered.Holder {
	return agentHolder("", &Origin{Cluster: cluster, Node: node, NodeAgent: true}, nil)
}

// maxClaimed bounds a count in an agent's report. No table has more rows.
const maxClaimed = 20_000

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

// lastResponse returns the certificate of a client's last call. It is unknown for one that was recovered from the
// journal, which is among the absent holders.
func (e *entry) lastResponse() (_ leaf, known bool) {
	if e.client == nil || e.latest == nil {
		return leaf{}, false
	}
	return leaf{e.latest.key(), uint32(e.latest.NotAfter.Unix()), e.respondedAt}, true
}

// eachOpenReport visits the reports of an agent's open streams. A stand-in's would repeat them.
func (e *entry) eachOpenReport(visit func(*report)) {
	for i := range e.reports {
		if x := &e.reports[i]; x.stream != nil && !e.isStandIn {
			visit(x)
		}
	}
}

// Holders visits the agents and the clients that renew, also after their certificates have expired. Several holders may
// have the same key. visit must not block, call the ledger, or keep or change its argument.
func (l *Ledger) Holders(visit func(*delivered.Holder)) {
	var client, agent delivered.Holder
	l.each(func(_ uint64, e *entry) {
		if x, known := e.lastResponse(); known {
			visit(clientHolder(&client, e.client, x))
		}
		e.eachOpenReport(func(x *report) {
			agent = x.holder()
			agent.Connected = true
			visit(&agent)
		})
	})
	for shard := range shards {
		for _, h := range l.withoutExempt(l.absent.list(shard)) {
			visit(h)
		}
	}
}

// withoutExempt drops the absent agents that are gone or excluded, as the gates do.
func (l *Ledger) withoutExempt(all []*delivered.Holder) []*delivered.Holder {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now().UnixMilli()
	return slices.DeleteFunc(all, func(h *delivered.Holder) bool {
		if h.Agent == nil {
			return false
		}
		e := &entry{agent: true, identity: h.Identity, origin: Origin(*h.Agent), pod: PodKey(h.Pod[:])}
		e.issued = []leaf{{at: max(h.At, h.Renewal.At)}}
		reason := l.exemption(e, new(verdict), now)
		return reason == wait.Gone || reason == wait.Excluded
	})
}

// Unrecorded returns the last time at which this replica may have issued a valid certificate that it has no record of.
// It is zero if there is none.
func (l *Ledger) Unrecorded(now time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.inherited && l.config.StatusRecords != nil, now.Unix() < l.overflowExpiry.Load():
		return now
	case now.Before(l.unlisted()):
		return l.start
	}
	return time.Time{}
}
